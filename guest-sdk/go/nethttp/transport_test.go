//go:build !wasm

package nethttp

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"mzsink"
)

// Nothing listens here, and the fake answers before anything is dialled.
const target = "https://127.0.0.1:1/rows"

func serve(response *mzsink.Response) *[]mzsink.Request {
	var requests []mzsink.Request
	host := &mzsink.Fake{Server: func(request mzsink.Request) *mzsink.Response {
		requests = append(requests, request)
		return response
	}}
	host.Install()
	return &requests
}

func TestTheDefaultClientSendsThroughTheHost(t *testing.T) {
	requests := serve(&mzsink.Response{Status: 201, Body: []byte("made")})
	request, _ := http.NewRequest("PUT", target+"?a=1#part", strings.NewReader("row"))
	request.Header.Set("Accept-Encoding", "gzip")
	request.Header.Set("Accept", "text/plain")
	response, err := (&http.Client{Timeout: time.Hour}).Do(request)
	if err != nil {
		t.Fatal(err)
	}
	if body, _ := io.ReadAll(response.Body); string(body) != "made" || response.Status != "201 Created" {
		t.Errorf("got %s, %q", response.Status, body)
	}
	sent := (*requests)[0]
	headers := []mzsink.Header{{Name: "accept", Value: "text/plain"}}
	if sent.URL != target+"?a=1" || string(sent.Body) != "row" || !slices.Equal(sent.Headers, headers) {
		t.Errorf("sent %+v", sent)
	}
	if sent.TimeoutMS == 0 {
		t.Error("the timeout is lost")
	}
}

func TestAWriteIsNotRedirectedToAGet(t *testing.T) {
	requests := serve(&mzsink.Response{Status: 302, Headers: []mzsink.Header{{Name: "location", Value: target}}})
	_, err := http.Post(target, "text/plain", strings.NewReader("row"))
	var failure *mzsink.Error
	if !errors.As(err, &failure) || len(*requests) != 1 {
		t.Errorf("got %v after %d requests", err, len(*requests))
	}
}

func TestACancelledRequestIsNotSent(t *testing.T) {
	requests := serve(&mzsink.Response{Status: 200})
	cancelled, cancel := context.WithCancel(context.Background())
	cancel()
	request, _ := http.NewRequestWithContext(cancelled, "GET", target, nil)
	if _, err := (Transport{}).RoundTrip(request); !errors.Is(err, context.Canceled) || len(*requests) > 0 {
		t.Errorf("got %v after %d requests", err, len(*requests))
	}
}

func TestFailuresAreErrorsOfTheContract(t *testing.T) {
	var failure *mzsink.Error
	serve(nil)
	if _, err := http.Get(target); !errors.As(err, &failure) || failure.Code != "no-answer" {
		t.Errorf("got %v", err)
	}
	serve(&mzsink.Response{Status: 429, Headers: []mzsink.Header{{Name: "retry-after", Value: "2"}}})
	response, err := http.Get(target)
	if err != nil {
		t.Fatal(err)
	}
	if !errors.As(Check(response), &failure) || failure.RetryAfterMS != 2000 {
		t.Errorf("got %+v", failure)
	}
}
