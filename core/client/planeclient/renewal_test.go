package planeclient

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestEndedSessionIsRenewedOnce(t *testing.T) {
	for _, tt := range []struct {
		name, valid string
		loginErr    error
		wantLogins  int
		wantCode    string
	}{
		{"session works", "first", nil, 0, ""},
		{"session ended", "second", nil, 1, ""},
		{"both ended", "third", nil, 1, wire.CodeLoginRequired},
		{"login fails", "second", io.EOF, 1, wire.CodeLoginRequired},
	} {
		t.Run(tt.name, func(t *testing.T) {
			plane := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
				if r.Header.Get("Authorization") != "Bearer "+tt.valid {
					w.WriteHeader(http.StatusUnauthorized)
					io.WriteString(w, `{"error":{"code":"unauthorized"}}`)
				}
			}))
			defer plane.Close()

			logins := 0
			client := &Client{url: plane.URL, http: plane.Client(), token: secret.FromString("first")}
			client.SetLoginRenewal(&LoginRenewal{LogIn: func() (secret.Text, error) {
				logins++
				return secret.FromString("second"), tt.loginErr
			}})

			for range 2 {
				if err := client.do(t.Context(), "GET", "/", nil, nil); fault.CodeOf(err) != tt.wantCode || logins != tt.wantLogins {
					t.Errorf("got %v after %d logins, want %q after %d", err, logins, tt.wantCode, tt.wantLogins)
				}
			}
		})
	}
}
