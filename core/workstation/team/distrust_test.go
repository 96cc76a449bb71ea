package team

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

const unchainedList = `kind = %q
team = "AAAAAAAAAAAAAAAAAAAAAAAAAA"
number = 1

[[member]]
name = "dana"
admin = true
keys = [%q]

[[member]]
name = "mo"
keys = [%q]

`

// unchainedSession is like adminSession, for a team whose member lists form no chain.
func unchainedSession(t *testing.T, member seededKey) Deps {
	admin, dir := newSeededKey(1), t.TempDir()
	list, err := teamlist.Sign(fmt.Appendf(nil, unchainedList, teamdir.KindList, admin.lines()[0], member.lines()[0]), admin)
	must(t, err)
	must(t, os.Mkdir(filepath.Join(dir, teamdir.ListsDir), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, teamdir.ListsDir, "0001"), list, 0o600))
	deps := loggedIn(t, admin)
	followTeam(t, deps, dir, ssh.FingerprintSHA256(admin.signer.PublicKey()))
	return deps
}

func TestDistrustWithoutChainDropsLinksAndDepotOfKey(t *testing.T) { // R46
	settings := teamdir.Settings{PlaneURL: "https://p.example", PlaneCAPin: "system", Depot: &teamdir.Depot{URL: "https://depot.example"}}
	link := &teamdir.Link{Host: "web.example", Account: "ops", DataDir: "/d", RuntimeDir: "/r", ServiceScope: "user", ServiceManager: "systemd"}
	for _, distrust := range []bool{false, true} {
		member := newSeededKey(2)
		deps := unchainedSession(t, member)
		asMember := deps
		asMember.SigningKey = member
		editor, err := OpenSigningEditor(t.Context(), asMember)
		must(t, err)
		_, err = editor.WriteChanges(settings, []teamdir.Machine{{ID: wire.NewMachineID(), Name: "web", Link: link}})
		must(t, editor.rereadAfterWrite(t.Context(), err))
		editor.Close()

		must(t, (&Removal{MemberName: "mo", Distrust: distrust}).RemoveFromList(t.Context(), deps, nil))
		machines, err := deps.Dirs.AcceptedTeamMachines(deps.Plane.Team())
		must(t, err)
		if deps.Plane.Team().MemberList.Member("mo") != nil {
			t.Errorf("distrust %t: mo is still a member", distrust)
		}
		if len(machines) != 1 || (machines[0].Link == nil) != distrust {
			t.Errorf("distrust %t: got machines %+v", distrust, machines)
		}
		for _, change := range []localstate.TeamChange{localstate.DepotChange, {Kind: localstate.ChangePlane}} {
			if got := deps.Plane.TeamChangeQueue().Has(change); got != distrust {
				t.Errorf("distrust %t: %s change queued: %t", distrust, change.Kind, got)
			}
		}
	}
}

func TestOnlyAdministratorAddsOwnKeyToUnchainedList(t *testing.T) { // R46
	member := newSeededKey(2)
	deps := unchainedSession(t, member)
	for name, key := range map[string]SigningKey{"dana": deps.SigningKey, "mo": member} {
		deps.SigningKey = key
		must(t, AddOwnKey(t.Context(), deps, signerOf(name)))
		if _, added := deps.Plane.Team().KeyHolder(fp(name)); added == nil || (added.AddedWithFingerprint == "") != (name == "dana") {
			t.Errorf("%s: got key %+v", name, added)
		}
	}
}
