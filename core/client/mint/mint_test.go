package mint

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestToken(t *testing.T) {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var want wire.MintTokenRequest
		json.NewDecoder(r.Body).Decode(&want)
		if r.Method != http.MethodPost || r.URL.Path != wire.PathTokens || want.OnlyWorkspace != "web" {
			http.Error(w, `{"error":{"code":"not_found","message":"no such workspace"}}`, http.StatusNotFound)
			return
		}
		json.NewEncoder(w).Encode(wire.MintTokenAnswer{Token: "for-web"})
	}))
	defer agent.Close()
	dial := func(context.Context) (net.Conn, error) { return net.Dial("tcp", agent.Listener.Addr().String()) }

	minted, err := RequestToken(t.Context(), dial, wire.MintTokenRequest{OnlyWorkspace: "web"})
	if err != nil || minted.Token != "for-web" {
		t.Errorf("got %q, %v", minted.Token, err)
	}
	_, err = RequestToken(t.Context(), dial, wire.MintTokenRequest{OnlyWorkspace: "other"})
	if err == nil || fault.Of(err).Code != "not_found" {
		t.Errorf("a refusal: got %v, want the agent's code", err)
	}
}

func TestTokenKeepsCauseOfFailedDial(t *testing.T) {
	dial := func(context.Context) (net.Conn, error) { return nil, fs.ErrNotExist }
	_, err := RequestToken(t.Context(), dial, wire.MintTokenRequest{})
	if !errors.Is(err, fs.ErrNotExist) || fault.Of(err).ExitStatus != fault.Unreachable {
		t.Errorf("got %v", err)
	}
}

func FuzzParseAnswer(f *testing.F) {
	f.Add(200, []byte(`{"token":"t"}`))
	f.Add(200, []byte(`{}`))
	f.Add(500, []byte(`{"token":"t"}`))
	f.Add(404, []byte(`{"error":{"code":"not_found"}}`))
	f.Fuzz(func(t *testing.T, status int, answer []byte) {
		minted, err := parseAnswer(status, answer)
		if (err == nil) != (minted.Token != "") || err == nil && status >= 300 {
			t.Errorf("got token %q and error %v", minted.Token, err)
		}
	})
}
