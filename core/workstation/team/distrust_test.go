package team

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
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

func TestTeamWithoutChainIsReadOnly(t *testing.T) { // R46
	deps := unchainedSession(t, newSeededKey(2))
	must(t, deps.Plane.TeamChangeQueue().Queue(localstate.TeamChange{Kind: localstate.ChangePlane}))
	before := teamdir.DirStamp(deps.Plane.Team().Dir)
	for name, err := range map[string]error{
		"add-key":       AddOwnKey(t.Context(), deps, signerOf("dana")),
		"rm":            (&Removal{MemberName: "mo"}).RemoveFromList(t.Context(), deps),
		"rm --distrust": (&Removal{MemberName: "mo", Distrust: true}).RemoveFromList(t.Context(), deps),
		"save":          SavePendingChanges(t.Context(), deps),
		"save --all":    RestoreAcceptedFiles(t.Context(), deps),
	} {
		if fault.CodeOf(err) != "team_not_upgraded" || !strings.Contains(fault.Of(err).Hint, "fleet team upgrade") {
			t.Errorf("%s: got %v", name, err)
		}
	}

	if teamdir.DirStamp(deps.Plane.Team().Dir) != before {
		t.Error("the directory has changed")
	}
	if !deps.Plane.TeamChangeQueue().Has(localstate.TeamChange{Kind: localstate.ChangePlane}) {
		t.Error("the unsaved change is lost")
	}
}
