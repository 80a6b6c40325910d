module kv-go

go 1.24

require mzsink v0.0.0

replace mzsink => ../../../../guest-sdk/go
