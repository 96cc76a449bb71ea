package team

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

type seededKey struct{ signer ssh.Signer }

func newSeededKey(seed byte) seededKey {
	signer, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize))) // the type is supported
	return seededKey{signer}
}

func (k seededKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }
func (k seededKey) lines() []string {
	return []string{signerfile.FullAccessSigner(k.signer.PublicKey()).PublicKey}
}
func (seededKey) Close() {}

func (k seededKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

type loggedNotes struct{ *testing.T }

func (n loggedNotes) Notef(format string, args ...any) { n.Logf(format, args...) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// loggedIn returns the Deps of a new workstation without a team.
func loggedIn(t *testing.T, key seededKey) Deps {
	env := map[string]string{"HOME": t.TempDir()}
	dirs := localstate.DirsOf(func(name string) string { return env[name] })
	p, err := dirs.SaveLogin(t.Context(), "https://p.example", "", "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana"})
	must(t, err)
	follow := func(v *teamdir.View) error { return p.Membership().SetTeamAndMerge(t.Context(), dirs, v) }
	return Deps{Printer: loggedNotes{t}, SigningKey: key, Dirs: dirs, Plane: p, ApplyView: follow}
}

func followTeam(t *testing.T, deps Deps, dir, pin string) {
	must(t, AcceptDir(t.Context(), deps.Dirs, dir, pin))
	v, err := deps.Dirs.CachedTeamView(dir)
	must(t, err)
	must(t, deps.ApplyView(v))
}

// adminSession returns the Deps of a new team's administrator. The team has one other member.
func adminSession(t *testing.T, member seededKey) Deps {
	admin, dir := newSeededKey(1), t.TempDir()
	deps := loggedIn(t, admin)
	computer, err := deps.Dirs.LoadOrCreateDepotKey()
	must(t, err)
	pin, err := teamdir.Create(dir, teamlist.Member{Name: "dana", Admin: true, Keys: admin.lines()}, computer.PublicKey(), "", admin)
	must(t, err)
	followTeam(t, deps, dir, string(pin))

	editor, err := OpenSigningEditor(t.Context(), deps)
	must(t, err)
	defer editor.Close()

	list := deps.Plane.Team().MemberList.Clone()
	list.Members = append(list.Members, teamlist.Member{Name: "mo", Keys: member.lines()})
	must(t, editor.ReplaceList(t.Context(), list))
	return deps
}

func TestEveryListEditRequiresAdministrator(t *testing.T) { // R46
	member := newSeededKey(2)
	deps := adminSession(t, member)
	for _, c := range []struct {
		key  SigningKey
		want string
	}{{newSeededKey(3), "not_a_member"}, {member, "not_an_admin"}, {deps.SigningKey, ""}} {
		deps.SigningKey = c.key
		for verb, err := range map[string]error{
			"sync --keep": KeepOutsideKeys(t.Context(), deps, []string{fp("kept")}),
			"replace-key": KeyReplacement{Member: "mo", NewKey: signerOf("new")}.AddNewKey(t.Context(), deps),
			"restored":    ReplaceLostList(t.Context(), deps, Witnesses{}),
			"rm":          (&Removal{MemberName: "mo"}).RemoveFromList(t.Context(), deps),
		} {
			if fault.CodeOf(err) != c.want {
				t.Errorf("%s: got %v, want code %q", verb, err, c.want)
			}
		}

		// An administrator's upgrade fails later, because the team has no settings.
		if err := Upgrade(t.Context(), deps, func() error { return nil }); fault.CodeOf(err) != cmp.Or(c.want, "team_invalid") {
			t.Errorf("upgrade: got %v", err)
		}
	}
}

func TestMemberSavesOnlySettingsThatNeedNoAdministrator(t *testing.T) { // R46
	member := newSeededKey(2)
	deps := adminSession(t, member)
	save := func(settings teamdir.Settings) {
		editor, err := OpenSigningEditor(t.Context(), deps)
		if err != nil {
			t.Fatal(err)
		}
		defer editor.Close()
		_, err = writeDraft(editor, &draft{settings: settings})
		if err := editor.rereadAfterWrite(t.Context(), err); err != nil {
			t.Fatal(err)
		}
	}

	save(teamdir.Settings{PlaneURL: "https://p.example", PlaneCAPin: "system"})
	deps.SigningKey = member
	save(teamdir.Settings{PlaneURL: "https://other.example", PlaneCAPin: "system", SyncAuthorizedKeys: true})
	if v := deps.Plane.Team(); v.Settings.PlaneURL != "https://p.example" || !v.Settings.SyncAuthorizedKeys || len(v.Problems) > 0 {
		t.Errorf("got settings %+v, problems %q", v.Settings, v.Problems)
	}
}
