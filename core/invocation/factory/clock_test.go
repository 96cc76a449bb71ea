package factory

import (
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestWrongClockIsNotCalledExpiredSession(t *testing.T) {
	for ahead, want := range map[time.Duration]string{0: wire.CodeLoginRequired, 48 * time.Hour: planeclient.CodeClockWrong} {
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
			w.Header().Set("Date", time.Now().Add(-ahead).UTC().Format(http.TimeFormat))
			io.WriteString(w, "{}")
		}))
		defer server.Close()

		env := map[string]string{"HOME": t.TempDir()}
		f := New(&command.Call{Stdout: command.NewText(io.Discard), Getenv: func(name string) string { return env[name] }})
		defer f.Close()

		roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
		login := wire.LoginAnswer{SessionToken: "session", ExpiresAt: wire.Time{Time: time.Now().Add(-time.Hour)}}
		_, err := f.Dirs.SaveLogin(t.Context(), server.URL, string(roots), "", login)
		if err != nil {
			t.Fatal(err)
		}

		if _, _, err := f.ConnectPlane(); fault.CodeOf(err) != want || fault.Of(err).ExitStatus != fault.NeedPerson {
			t.Errorf("with a clock that is %s ahead: %v", ahead, err)
		}
	}
}
