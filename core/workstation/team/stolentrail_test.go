package team

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestTrailFindsWhatThiefGranted(t *testing.T) { // R63
	theft := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	view := &teamdir.View{People: []teamdir.Person{{Name: "mo", Keys: []teamdir.Key{{Fingerprint: "MO"}}}}}
	now := wire.Persons{
		Persons: []wire.Person{
			{Name: "mo", Role: wire.RoleOwner, Keys: []wire.PersonKey{{Fingerprint: "MO"}, {Fingerprint: "EXTRA"}}, TokenNames: []string{"spare"}},
			{Name: "new", Role: wire.RoleOwner, Keys: []wire.PersonKey{{Fingerprint: "NEW"}}},
		},
		Invitations: []wire.Invitation{{Name: "later"}},
	}

	// An entry is: minutes after the theft, actor, action, subject, details.
	for _, row := range []struct{ name, log, want string }{
		{"an invited user", "1 dana invite new signed_by=STOLEN; 2 new create new invited_by=dana", "lock new"},
		{"an invitation from before the theft", "-5 dana invite new signed_by=STOLEN; 2 new create new invited_by=dana", "check new"},
		{"a colleague's invitation", "1 dana invite new signed_by=STOLEN; 2 mo invite new login_key=MO; 3 new create new invited_by=mo", "check new"},
		{"a user whom a colleague unlocked", "1 dana create new login_key=STOLEN; 2 mo unlock new signed_by=MO", ""},
		{"an earlier invitation for an existing user", "2 mo key_add mo key=EXTRA invited_by=dana", "check mo"},
		{"an unlocked user", "1 dana unlock new signed_by=STOLEN", "lock new"},
		{"an open invitation", "1 dana invite later signed_by=STOLEN", "uninvite later"},
		{"a key in another account, and its token",
			"1 dana invite mo signed_by=STOLEN; 2 mo key_add mo key=EXTRA invited_by=dana; 2 mo login mo key=EXTRA; 3 mo token spare login_key=EXTRA",
			"keys map[mo:[EXTRA]] token spare"},
		{"the account's own user beside the thief",
			"1 dana key_add mo key=EXTRA signed_by=STOLEN; 2 mo login mo key=EXTRA; 3 mo token spare login_key=MO", "keys map[mo:[EXTRA]]"},
		{"the same at an older plane", "1 dana key_add mo key=EXTRA signed_by=STOLEN; 2 mo login mo key=EXTRA; 3 mo token spare",
			"keys map[mo:[EXTRA]] token spare"},
		{"a login just before the theft", "-3 dana login dana key=STOLEN; 1 dana create new", "lock new"},
		{"a member's key", "1 dana key_add mo key=MO signed_by=STOLEN; 2 mo token spare signed_by=MO", ""},
		{"a role raised twice", "1 dana role new from=member signed_by=STOLEN; 2 dana role new from=operator signed_by=STOLEN", "roles map[new:member]"},
		{"a role that a colleague confirmed", "1 dana role new from=member signed_by=STOLEN; 2 mo role new from=owner signed_by=MO", ""},
		{"a job that became an owner", "1 dana role new from=limited signed_by=STOLEN", "lock new"},
	} {
		t.Run(row.name, func(t *testing.T) {
			trail := NewTrail(view, []string{"STOLEN"}, theft)
			for line := range strings.SplitSeq(row.log, "; ") {
				trail.Add(auditEntryOf(theft, strings.Fields(line)))
			}
			if got := describeUndo(trail.Plan(now), trail.OthersInvited); got != row.want {
				t.Errorf("got %q, want %q", got, row.want)
			}
		})
	}
}

func auditEntryOf(theft time.Time, words []string) wire.AuditEntry {
	after, _ := time.ParseDuration(words[0] + "m")
	e := wire.AuditEntry{Actor: "person:" + words[1], Action: "person." + words[2], Subject: "person:" + words[3], Detail: map[string]string{}}
	e.At.Time = theft.Add(after)
	if words[2] == "token" {
		e.Action, e.Subject = "token.create", "token:"+words[3]
	}
	for _, detail := range words[4:] {
		key, value, _ := strings.Cut(detail, "=")
		e.Detail[key] = value
	}
	return e
}

func describeUndo(u Undo, others []string) string {
	var words []string
	for _, p := range u.Lock {
		words = append(words, "lock", p.Name)
	}
	if len(u.RemoveKeys) > 0 {
		words = append(words, "keys", fmt.Sprint(u.RemoveKeys))
	}
	if len(u.LowerRoles) > 0 {
		words = append(words, "roles", fmt.Sprint(u.LowerRoles))
	}
	for _, list := range []struct {
		verb  string
		names []string
	}{{"token", u.Tokens}, {"uninvite", u.Invitations}, {"check", others}} {
		for _, name := range list.names {
			words = append(words, list.verb, name)
		}
	}
	return strings.Join(words, " ")
}
