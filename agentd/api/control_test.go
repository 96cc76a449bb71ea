package api

import (
	"bytes"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestRelayedTokenCannotStopAgent(t *testing.T) { // R50
	for relay, want := range map[string]int{"": http.StatusOK, "s_relay": http.StatusForbidden} {
		a := newScopeTest(t)
		t.Cleanup(a.s.Sessions.Close) // minting prepares a session host in the background
		r := httptest.NewRequest("POST", wire.PathTokens, nil)
		r.Header.Set(wire.HeaderRelay, relay)
		w := a.ask(a.mintWith(r, http.StatusOK), "POST", wire.PathStop, `{"reason": "uninstall"}`)
		if stopped := a.s.Agent.(*fakeAgent).stopped; w.Code != want || (stopped != "") != (relay == "") {
			t.Errorf("relay %q: got status %d, stop reason %q; want %d", relay, w.Code, stopped, want)
		}
	}
}

func (a *scopeTest) mintWith(r *http.Request, status int) secret.Text {
	a.t.Helper()
	w := httptest.NewRecorder()
	a.s.MintSocketServer().Handler.ServeHTTP(w, r)
	var minted wire.MintTokenAnswer
	if err := json.Unmarshal(w.Body.Bytes(), &minted); err != nil || w.Code != status {
		a.t.Fatalf("got status %d, error %v; want %d", w.Code, err, status)
	}
	return secret.FromString(minted.Token)
}

func TestMintedTokenHasRequestedLimits(t *testing.T) { // R31, R33
	a := newScopeTest(t)
	t.Cleanup(a.s.Sessions.Close) // minting prepares a session host in the background

	mint := func(req wire.MintTokenRequest, status int) secret.Text {
		t.Helper()
		body, _ := json.Marshal(req)
		return a.mintWith(httptest.NewRequest("POST", wire.PathTokens, bytes.NewReader(body)), status)
	}

	const week = 7 * 24 * 60 * 60
	mint(wire.MintTokenRequest{LifetimeS: week + 1}, http.StatusBadRequest)
	mint(wire.MintTokenRequest{LifetimeS: -1}, http.StatusBadRequest)
	mint(wire.MintTokenRequest{OnlyWorkspace: "missing"}, http.StatusNotFound)
	if grant, _ := a.s.Tokens.Check(mint(wire.MintTokenRequest{LifetimeS: week, OnlyWorkspace: "mine"}, http.StatusOK)); grant.Workspace != "mine" {
		t.Errorf("got scope %q, want mine", grant.Workspace)
	}
}

func TestWorkspaceTokenCannotControlAgentOrListen(t *testing.T) { // R33
	a := newScopeTest(t)
	session := wire.PathSessions + "/" + a.sessionOf["mine"]
	for method, targets := range map[string][]string{
		"GET":  {wire.PathReverse + "/x", wire.PathReverse + "/x" + wire.PathAccept, session + wire.PathSSHAgent, wire.PathLogs, wire.PathHealthChecks},
		"POST": {wire.PathStart, wire.PathRestart, wire.PathUpdate, wire.PathDrain, wire.PathUndrain, wire.PathOrderPickup, wire.PathOrderCancel},
	} {
		for _, target := range targets {
			limited, full := a.ask(a.mine, method, target, "").Code, a.ask(a.all, method, target, "").Code
			if limited != http.StatusForbidden || full == http.StatusForbidden {
				t.Errorf("%s %s: got %d with a workspace token, %d with a full one", method, target, limited, full)
			}
		}
	}
}

func TestListenerDropsOtherAccounts(t *testing.T) { // R31
	dir, err := os.MkdirTemp("", "api") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	l, err := Listen(dir+"/s", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	isOwn, peers := l.isTrustedPeer, 0
	l.isTrustedPeer = func(c net.Conn) bool {
		peers++
		return peers > 1 && isOwn(c)
	}

	for _, name := range []string{"other", "own"} {
		c, err := net.Dial("unix", dir+"/s")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		io.WriteString(c, name)
		c.(*net.UnixConn).CloseWrite()
	}

	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if got, _ := io.ReadAll(c); string(got) != "own" {
		t.Errorf("accepted the connection %q, want own", got)
	}
	if isOwn(&net.UnixConn{}) {
		t.Error("a peer without credentials counts as this account")
	}
}
