package api

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

func admitBody(credential secret.Text, expires string) string {
	return fmt.Sprintf(`{"installation_digest":%q,"credential_digest":%q,"expires_s":%s}`, secret.New("").Digest().Hex(), credential.Digest().Hex(), expires)
}

func joinBody(installation string, sealed int) string {
	return fmt.Sprintf(`{"generation":2,"digest":%q,"join":{"installation_digest":%q,"sealed_address":%q}}`,
		secret.New("").Digest().Hex(), installation, base64.StdEncoding.EncodeToString(make([]byte, sealed)))
}

func TestAdmissionInAdvanceHasLimits(t *testing.T) { // R7, R8
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	want := func(status int, words, method, path, bearer, body string) []byte {
		t.Helper()
		rec := w.do(method, path, bearer, body)
		if rec.Code != status || !strings.Contains(rec.Body.String(), words) {
			t.Fatalf("%s %s: got %d %s, want %d and %s", method, path, rec.Code, rec.Body, status, words)
		}
		return rec.Body.Bytes()
	}
	file := secret.New("fm_")
	for _, expires := range []string{"-1", "7776001", "1e300"} {
		want(http.StatusBadRequest, "expires_s", "POST", wire.PathMachines, w.creds["member"], admitBody(file, expires))
	}
	want(http.StatusForbidden, "", "POST", wire.PathMachines, w.creds["token:all"], admitBody(file, "60"))
	var admitted wire.AdmitAnswer
	must(t, json.Unmarshal(want(http.StatusOK, "", "POST", wire.PathMachines, w.creds["member"], admitBody(file, "60")), &admitted))

	bearer := admitted.Machine + "." + file.Reveal()
	installation := secret.New("").Digest().Hex()
	want(http.StatusBadRequest, "installation_digest", "POST", wire.PathRotate, bearer, joinBody("", 1))
	want(http.StatusBadRequest, "sealed_address", "POST", wire.PathRotate, bearer, joinBody(installation, wire.MaxSealedAudienceKey+1))
	want(http.StatusOK, `"joined":true`, "POST", wire.PathRotate, bearer, joinBody(installation, wire.MaxSealedAudienceKey))
	want(http.StatusOK, `"expired":false`, "GET", wire.PathMachines, w.creds["member"], "")
	w.clock.Advance(time.Minute)
	want(http.StatusOK, `"expired":true`, "GET", wire.PathMachines, w.creds["member"], "")
	want(http.StatusUnauthorized, "", "POST", wire.PathRotate, bearer, joinBody(installation, 1))
}
