package server

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

func TestDepotFollowsTeamList(t *testing.T) { // R46
	f := newFixture(t)
	first, colleague, job := f.signer, newSigner(t), newSigner(t)
	limited := signerfile.FullAccessSigner(job.PublicKey())
	limited.OrdersOnly = true
	keys := []wire.Signer{signerfile.FullAccessSigner(colleague.PublicKey()), limited}
	send := func(by ssh.Signer, number int64, former ...string) error {
		list := signerfile.TeamList{TeamID: "T", Version: number, Signers: keys, RemovedFingerprints: former}
		return f.SendMemberList(t.Context(), list.Format(), func(text []byte) ([]byte, error) { return artifact.Sign(text, by, wire.NamespaceDepotTeam) })
	}
	reserve := func(by ssh.Signer) error {
		_, err := f.Reserve(t.Context(), need(by, wire.NamespaceRoom, time.Hour, depot.MaxObjectBytes))
		return err
	}
	refused := func(what string, err error, wantText string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%s: want %q, got %v", what, wantText, err)
		}
	}

	refused("a stranger's list", send(colleague, 1), "not in the depot's signers file")
	must(t, send(first, 1))
	must(t, reserve(colleague))
	must(t, reserve(job))
	refused("a narrowed key's list", send(job, 2), "not in the depot's signers file")

	must(t, send(colleague, 2, ssh.FingerprintSHA256(first.PublicKey())))
	f.stop()
	f.start()
	refused("room for a former key in the file", reserve(first), "not in the depot's signers file")
	refused("an older list", send(colleague, 1), "newer member list")
}

func TestListAffectsOnlyItsOwnTeam(t *testing.T) { // R46
	f := newFixture(t)
	owner, mo, ira := f.signer, newSigner(t), newSigner(t)
	send := func(by ssh.Signer, team string, member ssh.Signer, former ...string) error {
		list := signerfile.TeamList{TeamID: team, Version: 1, Signers: []wire.Signer{signerfile.FullAccessSigner(member.PublicKey())}, RemovedFingerprints: former}
		return f.SendMemberList(t.Context(), list.Format(), func(text []byte) ([]byte, error) { return artifact.Sign(text, by, wire.NamespaceDepotTeam) })
	}
	must(t, send(owner, "A", mo))
	must(t, send(owner, "B", ira))
	for _, team := range []string{"B", "NEW"} {
		if err := send(mo, team, mo); err == nil || !strings.Contains(err.Error(), "its copy of the team's member list") {
			t.Errorf("a member of A sends a list of %s: %v", team, err)
		}
	}

	must(t, send(mo, "A", mo, ssh.FingerprintSHA256(ira.PublicKey())))
	if _, err := f.Reserve(t.Context(), need(ira, wire.NamespaceRoom, time.Hour, depot.MaxObjectBytes)); err != nil {
		t.Errorf("A's list has locked out a member of B: %v", err)
	}
	if former, err := f.FormerKeyFingerprints(t.Context(), "A"); err != nil || len(former) > 0 {
		t.Errorf("the depot confirms the removal of a key that it accepts: %v, %v", former, err)
	}
}
