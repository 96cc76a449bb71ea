package api

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

func TestRestoredPlaneRefusesEveryRightOfTheBackup(t *testing.T) { // R54
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	invite := secret.New("fi_")
	w.api.RestoreMark = restoremark.ForDataDir(t.TempDir())
	must(t, w.api.RestoreMark.Set(restoremark.State{SecretDigest: invite.Digest().Hex()}))
	for _, rt := range Routes {
		for who, bearer := range w.creds {
			if rt.Caller.handlerAuthenticates() || bearer == "" {
				continue
			}
			got := w.do(rt.Method, regexp.MustCompile(`\{.*?\}`).ReplaceAllString(rt.Path, "x"), bearer, "")
			if !strings.Contains(got.Body.String(), wire.CodeServerRestored) {
				t.Errorf("%s %s as %s: %s", rt.Method, rt.Path, who, got.Body)
			}
		}
	}

	key := authorized(newSK(t, ssh.KeyAlgoSKED25519, 1))
	claim := func(invite string) int {
		text, err := json.Marshal(wire.RestoreClaim{InviteSecret: invite, PublicKey: key, PersonName: "member"})
		must(t, err)
		return w.do("POST", wire.PathRestore, "", string(text)).Code
	}
	if empty, wrong, right := claim(""), claim("fi_guess"), claim(invite.Reveal()); empty != http.StatusForbidden || wrong != empty || right != http.StatusOK {
		t.Fatalf("got %d, %d and %d", empty, wrong, right)
	}
	persons, _, err := w.store.Persons(t.Context(), w.clock.Now())
	must(t, err)
	if p := persons[0]; p.Role != wire.RoleOwner || len(p.Keys) != 1 || p.Keys[0].Key != key {
		t.Errorf("want only the invited key to be an owner's, got %+v", p)
	}
}

func TestBackupIsOverdueAfterThreeDays(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	now := w.clock.Now()
	for at, want := range map[time.Time]bool{now.Add(-72 * time.Hour): false, now.Add(-73 * time.Hour): true, {}: true, now.AddDate(1, 0, 0): true} {
		w.api.AddServerHealth = func(doc *wire.Overview) { doc.Backup = &wire.BackupState{At: wire.TimeOrNil(at)} }
		if got := answer[wire.Overview](w, "owner", "GET", wire.PathOverview, nil).Backup; got.Overdue != want || (got.At == nil) != at.IsZero() {
			t.Errorf("%s: got %+v", at, got)
		}
	}
}
