// Package nethttp sends the requests of net/http through the host.
//
// Importing it is enough for [http.DefaultClient], and for every client without a transport of its
// own:
//
//	import _ "mzsink/nethttp"
//
// Give other clients a [Transport]. This is a separate package because net/http makes a component
// several megabytes larger.
package nethttp

import (
	"bytes"
	"crypto/tls"
	"io"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"mzsink"
)

func init() {
	// Libraries assert that the default has this type, so it is redirected instead of replaced.
	if standard, ok := http.DefaultTransport.(*http.Transport); ok {
		// An empty map disables HTTP/2, which would register https too.
		standard.TLSNextProto = map[string]func(string, *tls.Conn) http.RoundTripper{}
		standard.RegisterProtocol("http", Transport{})
		standard.RegisterProtocol("https", Transport{})
	}
}

// Headers that libraries add by themselves, and that only the host may set.
var hostHeaders = []string{
	"accept-encoding", "connection", "content-length", "expect", "host", "keep-alive", "te",
	"transfer-encoding",
}

// Transport is an [http.RoundTripper]. The host handles TLS, proxies and compression. Bodies are
// buffered, and other goroutines wait during a request. A context's deadline becomes its timeout.
//
// Its errors are those of [mzsink.Send], so a sink can return them as they are, or wrapped.
type Transport struct{}

// RoundTrip implements [http.RoundTripper].
func (Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	sent, err := convert(request)
	if err != nil {
		return nil, err
	}
	received, err := mzsink.Send(sent)
	if err != nil {
		return nil, err
	}
	status := int(received.Status)
	isWrite := sent.Method != http.MethodGet && sent.Method != http.MethodHead
	if isWrite && (status == http.StatusMovedPermanently || status == http.StatusFound) {
		// The client would follow with a GET, and report success although nothing was written.
		return nil, received.Err()
	}
	response := &http.Response{
		Status:        strconv.Itoa(status) + " " + http.StatusText(status),
		StatusCode:    status,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        http.Header{},
		Body:          io.NopCloser(bytes.NewReader(received.Body)),
		ContentLength: int64(len(received.Body)),
		Request:       request,
	}
	for _, header := range received.Headers {
		response.Header.Add(header.Name, header.Value)
	}
	if request.Method == http.MethodHead {
		if response.ContentLength, err = strconv.ParseInt(received.Header("content-length"), 10, 64); err != nil {
			response.ContentLength = -1
		}
	}
	return response, nil
}

func convert(request *http.Request) (sent mzsink.Request, err error) {
	if request.Body != nil {
		defer request.Body.Close()
		if sent.Body, err = io.ReadAll(request.Body); err != nil {
			return sent, err
		}
	}
	if err := request.Context().Err(); err != nil {
		return sent, err
	}
	if deadline, ok := request.Context().Deadline(); ok {
		sent.TimeoutMS = uint32(min(max(time.Until(deadline).Milliseconds(), 1), math.MaxUint32))
	}
	// The client has already moved any credentials into a header.
	target := *request.URL
	target.User, target.Fragment = nil, ""
	sent.Method, sent.URL = request.Method, target.String()
	if sent.Method == "" {
		sent.Method = http.MethodGet
	}
	for name, values := range request.Header {
		if name = strings.ToLower(name); !slices.Contains(hostHeaders, name) {
			for _, value := range values {
				sent.Headers = append(sent.Headers, mzsink.Header{Name: name, Value: value})
			}
		}
	}
	return sent, nil
}

// Check returns the sink's error for a response, as [mzsink.Response.Err] does; nil for 2xx.
func Check(response *http.Response) error {
	converted := mzsink.Response{Status: uint16(response.StatusCode)}
	for _, name := range []string{"retry-after", "date"} {
		converted.Headers = append(converted.Headers, mzsink.Header{Name: name, Value: response.Header.Get(name)})
	}
	return converted.Err()
}
