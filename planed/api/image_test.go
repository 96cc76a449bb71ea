package api

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

func TestCopyOfImageIsNotAdmittedByAsking(t *testing.T) { // R7, R8
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	ask := func(size, status int, words string) {
		t.Helper()
		body, err := json.Marshal(wire.ImageRequest{InstallationDigest: secret.New("").Digest().Hex(), SealedIdentity: make([]byte, size)})
		must(t, err)
		if rec := w.do("POST", wire.PathEnrollImage, secret.New("fm_").Reveal(), string(body)); rec.Code != status ||
			!strings.Contains(rec.Body.String(), words) {
			t.Errorf("%d bytes: got %d %s", size, rec.Code, rec.Body)
		}
	}

	ask(0, http.StatusBadRequest, "sealed")
	ask(wire.MaxSealedImageRequest+1, http.StatusBadRequest, "sealed")
	ask(wire.MaxSealedImageRequest, http.StatusOK, `"waiting"`)
	var list wire.ImageRequests
	must(t, json.Unmarshal(w.do("GET", wire.PathImageRequests, w.creds["owner"], "").Body.Bytes(), &list))
	if len(list.SealedIdentities) != 1 || list.IsGated {
		t.Errorf("got %+v", list)
	}
}

func TestListOfCopiesLacksGateToken(t *testing.T) {
	w, _, token := gatedWorld(t)
	if got := w.do("GET", wire.PathImageRequests, w.creds["owner"], "").Body.String(); strings.Contains(got, token) || !strings.Contains(got, `"gated":true`) {
		t.Errorf("got %s", got)
	}
}
