package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/agentd/files"
	"fleet.example/fleet/agentd/token"
	"fleet.example/fleet/core/protocol/wire"
)

// Invalid requests are refused before any file is opened.
func TestInvalidCopyRequestsAreRefused(t *testing.T) {
	s, _ := newTestServer(t)
	s.Files = &files.Files{Tree: files.Unconfined{}, Home: t.TempDir()}
	h := s.AgentSocketServer().Handler
	tok, _ := s.Tokens.Mint(time.Minute, token.Grant{})

	id := strings.Repeat("0a", 16)
	valid := `"id":"` + id + `","sum":"xxh64","revise":true`
	for _, x := range []struct {
		upgrade, body string
		status        int
	}{
		{"", `{}`, http.StatusUpgradeRequired},
		{wire.UpgradeForward, `{}`, http.StatusUpgradeRequired},
		{wire.UpgradeTree, `{`, http.StatusBadRequest},
		{wire.UpgradeTree, `{"op":"send","path":"x"}`, http.StatusBadRequest},
		{wire.UpgradeTree, `{"op":"send","id":"../` + id[3:] + `"}`, http.StatusBadRequest},
		{wire.UpgradeTree, `{"op":"take","id":"` + id + `"}`, http.StatusBadRequest},
		{wire.UpgradeTree, `{"op":"lane","id":"` + id + `"}`, http.StatusBadRequest}, // the previous release asks, and goes on without
		{wire.UpgradeTree, `{"op":"send","id":"` + id + `","path":"none","revise":true}`, http.StatusBadRequest},
		{wire.UpgradeTree, `{"op":"send","id":"` + id + `","path":"none","sum":"xxh64"}`, http.StatusBadRequest},
		{wire.UpgradeTree, `{"op":"send",` + valid + `,"path":"none"}`, http.StatusNotFound},
		{wire.UpgradeTree, `{"op":"send",` + valid + `,"path":"."}`, http.StatusConflict}, // a directory cannot be sent if the request is not recursive
		{wire.UpgradeTree, `{"op":"send",` + valid + `,"path":"/dev/null"}`, http.StatusConflict},
		{wire.UpgradeTree, `{"op":"send",` + valid + `,"path":"a\u0000b"}`, http.StatusBadRequest},
		{wire.UpgradeTree, `{"op":"receive",` + valid + `,"path":"none/x","base":"x"}`, http.StatusNotFound},
		{wire.UpgradeTree, `{"op":"receive",` + valid + `,"path":".","base":"a/b"}`, http.StatusBadRequest},
	} {
		r := httptest.NewRequest("POST", wire.PathTree, strings.NewReader(x.body))
		r.Header.Set("Authorization", "Bearer "+tok.Reveal())
		r.Header.Set("Upgrade", x.upgrade)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != x.status {
			t.Errorf("%s: got status %d, body %s; want status %v", x.body, w.Code, w.Body, x.status)
		}
	}

	if len(s.copies.attemptsByKey) != 0 {
		t.Errorf("%d copies are in progress", len(s.copies.attemptsByKey))
	}
}

// The number of copies in progress is limited, because each one uses memory in the agent. Retrying a copy ends its
// previous attempt.
func TestNumberOfCopiesIsLimited(t *testing.T) {
	var c copyRegistry
	var first *copyAttempt
	for i := range maxCopies {
		n, err := c.beginAttempt(string(rune('a'+i)), func() {})
		if err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			first = n
		}
	}

	if _, err := c.beginAttempt("more", func() {}); err == nil {
		t.Error("a copy beyond the limit was accepted")
	}

	ended := false
	first.cancel = func() {
		if !ended {
			ended = true
			c.finish("a", first)
		}
	}

	if n, err := c.beginAttempt("a", func() {}); err != nil || n == first || !ended {
		t.Errorf("%v, ended: %v", err, ended)
	}
}
