package planeclient

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// signedPlane returns a client of a fake plane. If a change does not have the right signature, the plane returns an
// error with the code given in `refusal`.
func signedPlane(t *testing.T, refusal string) *Client {
	return client(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Path == wire.PathChallenge {
			json.NewEncoder(w).Encode(wire.ChallengeAnswer{Nonce: "n"})
			return
		}

		body, _ := io.ReadAll(r.Body)
		want := string(wire.ChangeTextToSign("n", "", wire.NewAccessChange(r.Method, r.URL.EscapedPath(), body)))
		if r.Header.Get(wire.HeaderSignature) != (wire.ChangeSignature{Nonce: "n", Signature: []byte(want)}).String() {
			w.WriteHeader(http.StatusForbidden)
			json.NewEncoder(w).Encode(wire.Error{Error: wire.ErrorDetail{Code: refusal}})
			return
		}
		json.NewEncoder(w).Encode(map[string]any{"id": strings.Split(r.URL.Path, "/")[3], "schema": wire.SchemaPersonChanged})
	})
}

func TestRefusedChangeIsSignedAndRepeated(t *testing.T) {
	for _, code := range []string{wire.CodeSignatureRequired, wire.CodeTouchRequired} {
		c := signedPlane(t, code)
		if _, err := c.AddPersonKey(t.Context(), "dana", "k"); err == nil {
			t.Fatal("a client without a signer changed something")
		}

		signed := 0
		c.SetAccessChangeSigner(func(_ context.Context, nonce string, ch wire.AccessChange, touch bool) (string, error) {
			signed++
			if touch != (code == wire.CodeTouchRequired) {
				t.Errorf("%s: the touch is %t", code, touch)
			}
			return wire.ChangeSignature{Nonce: nonce, Signature: wire.ChangeTextToSign(nonce, "", ch)}.String(), nil
		})

		for _, change := range []func() error{
			func() error { _, err := c.AddPersonKey(t.Context(), "dana", "<k>"); return err },
			func() error { _, err := c.RemovePersonKey(t.Context(), "dana", "SHA256:a/b+c"); return err },
			func() error { _, err := c.DeleteToken(t.Context(), "ci"); return err },
		} {
			if err := change(); err != nil {
				t.Errorf("%s: change failed: %v", code, err)
			}
		}

		if signed != 3 {
			t.Errorf("%s: %d signatures", code, signed)
		}

		for range 5 { // one signature is enough for all transfers
			if _, err := c.TransferMachine(t.Context(), wire.NewMachineID(), wire.TransferRequest{ToOwner: "mo"}); err != nil {
				t.Error(err)
			}
		}

		if signed != 4 {
			t.Errorf("%s: %d signatures after the transfers", code, signed)
		}
	}
}
