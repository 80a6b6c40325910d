package mzsink

// Level is the level of a line in the log.
type Level uint8

const (
	Trace Level = iota
	Debug
	Info
	Warn
	LevelError
)

// Advise says what the operator should do about the error that the call returns next. The host
// shows the remedy as "help:", so it must not quote the target. The world must import log.
func Advise(remedy string) { Log(Trace, "", Header{"mz:remedy", remedy}) }
