package session

import (
	"net/netip"
	"strings"
	"testing"
)

// reverseWords maps arguments to their meaning. The zero value stands for an error.
var reverseWords = map[string]reverseSpec{
	"80": {"127.0.0.1:80", "80"}, "0:80": {"127.0.0.1:0", "80"}, "localhost:1:80": {"127.0.0.1:1", "80"}, "[::1]:1:/s": {"[::1]:1", "/s"},
	"~/s:80": {"~/s", "80"}, "/a:/b": {"/a", "/b"}, "1:localhost:80": {"127.0.0.1:1", "80"}, "~/s:127.0.0.1:80": {"~/s", "80"},
	"0.0.0.0:1:localhost:80": {}, "1:localhost:/s": {},
	"": {}, "0": {}, ":80": {}, "80:": {}, "65536": {}, "0:agent": {}, "0.0.0.0:1:80": {}, "1:example.org:80": {}, "/s:example.org:80": {}, "s:80": {},
}

func TestParseReverse(t *testing.T) {
	for word, want := range reverseWords {
		if got, err := parseReverse(word); got != want || (err != nil) != (want == reverseSpec{}) {
			t.Errorf("%q: want %v, got %v, %v", word, want, got, err)
		}
	}
}

func FuzzReverseStaysOnLoopback(f *testing.F) {
	for word := range reverseWords {
		f.Add(word)
	}

	f.Fuzz(func(t *testing.T, word string) {
		s, err := parseReverse(word)
		if err != nil {
			return
		}
		at, _ := netip.ParseAddrPort(s.remoteListenAddr)
		if !at.Addr().IsLoopback() && s.remoteListenAddr[0] != '/' && s.remoteListenAddr[0] != '~' || s.localTarget[0] != '/' && strings.Trim(s.localTarget, "0123456789") != "" {
			t.Errorf("%q gives %v", word, s)
		}
	})
}
