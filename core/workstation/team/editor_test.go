package team

import (
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// publicOnly is a key that cannot sign.
type publicOnly struct {
	SigningKey
	line string
}

func (k publicOnly) PublicKey() (ssh.PublicKey, error) {
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(k.line))
	return key, err
}

func editorOf(v teamdir.View) *Editor {
	return &Editor{Accepted: &teamdir.AcceptedState{View: v}, deps: Deps{SigningKey: publicOnly{line: keyLineOf("dana", "")}}}
}

func TestOnlyListedKeyOfAdministratorEditsList(t *testing.T) { // R46
	for name, c := range map[string]struct {
		admin bool
		key   teamdir.Key
		want  string
	}{
		"administrator": {true, teamdir.Key{Fingerprint: fp("dana")}, ""},
		"member":        {false, teamdir.Key{Fingerprint: fp("dana")}, "not_an_admin"},
		"added key":     {true, teamdir.Key{Fingerprint: fp("dana"), AddedWithFingerprint: fp("mo")}, "not_an_admin"},
		"limited key":   {true, teamdir.Key{Fingerprint: fp("dana"), Limited: true}, "not_a_member"},
		"stranger":      {true, teamdir.Key{Fingerprint: fp("mo")}, "not_a_member"},
	} {
		editor := editorOf(teamdir.View{People: []teamdir.Person{{Name: "dana", Admin: c.admin, Keys: []teamdir.Key{c.key}}}})
		err := editor.loadSigningMember()
		if err == nil {
			err = editor.RequireAdmin()
		}
		if fault.CodeOf(err) != c.want {
			t.Errorf("%s: got %v, want code %q", name, err, c.want)
		}
	}
}

func TestNoEditWhileListIsInDoubt(t *testing.T) { // R46
	for name, v := range map[string]teamdir.View{
		"current":                {Chain: &teamdir.ChainView{}},
		"behind":                 {Chain: &teamdir.ChainView{}, CheckoutBehind: true},
		"withheld":               {Chain: &teamdir.ChainView{ListWithheld: true}},
		"behind without a chain": {CheckoutBehind: true},
	} {
		if err := editorOf(v).checkListUnambiguous(); (err == nil) != (name == "current") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestOnlyEstablishedKeyOfOwnerReplacesKeys(t *testing.T) { // R8
	for want, c := range map[string]struct {
		role string
		wait time.Duration
	}{
		"":                 {wire.RoleOwner, -time.Hour},
		wire.CodeConflict:  {wire.RoleOwner, time.Hour},
		wire.CodeForbidden: {wire.RoleMember, -time.Hour},
	} {
		key := wire.PersonKey{Fingerprint: fp("dana"), CanVouchAt: &wire.Time{Time: time.Now().Add(c.wait)}}
		if err := checkOwnerAndKeyAge(wire.Person{Role: c.role, Keys: []wire.PersonKey{key}}, key.Fingerprint); fault.CodeOf(err) != want {
			t.Errorf("got %v, want code %q", err, want)
		}
	}
}
