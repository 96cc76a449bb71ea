package team

import (
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

func TestNewlyConfinedKeys(t *testing.T) { // R49
	view := &wire.SignerLimits{ViewOnly: true}
	for _, tt := range []struct {
		name, member, key string
		limits            *wire.SignerLimits
		want              []string
	}{
		{"full key", "mo", "mo", view, []string{fp("mo")}},
		{"with the key that it added", "dana", "dana", view, []string{fp("dana"), fp("tablet")}},
		{"only the added key", "dana", "tablet", view, []string{fp("tablet")}},
		{"--until", "mo", "mo", &wire.SignerLimits{ValidUntil: wire.Time{Time: time.Unix(2e9, 0)}}, nil},
		{"other limits", "stu", "stu", view, nil},
		{"wider rights", "stu", "stu", nil, nil},
		{"new key", "mo", "watch", view, nil},
		{"new member", "sam", "sam", view, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			key := signerOf(tt.key)
			key.Limits = tt.limits
			next, err := Addition{MemberName: tt.member}.NextList(office(), []wire.Signer{key})
			if got := NewlyRestrictedKeys(office(), tt.member, &next.Roster); err != nil || !slices.Equal(got, tt.want) {
				t.Errorf("got %v (%v), want %v", got, err, tt.want)
			}
		})
	}
}

func TestOpenRestrictions(t *testing.T) { // R49
	roster := func(joe string) teamlist.Roster {
		return teamlist.Roster{Members: []teamlist.Member{
			{Name: "joe", Keys: []string{keyLineOf("joe", joe)}},
			{Name: "ci", Keys: []string{keyLineOf("ci", onlyID)}},
		}}
	}
	inForce := chainOf(t, roster(""), roster(`expiry-time="20990101000000Z"`), roster(onlyID))
	before := &wire.TeamReport{MemberListDigest: string(inForce.Lists()[0].Digest)}
	until := &wire.TeamReport{MemberListDigest: string(inForce.Lists()[1].Digest)}
	after := &wire.TeamReport{MemberListDigest: string(inForce.CurrentList.Digest)}

	for _, tt := range []struct {
		name, key string
		kind      wire.SignerKind
		list      *wire.TeamReport
		want      int
	}{
		{"earlier list", "joe", wire.SignerFull, before, 1},
		{"unknown list", "joe", wire.SignerFull, nil, 1},
		{"earlier list with only --until", "joe", wire.SignerLimited, until, 1},
		{"limited, with an unknown list", "joe", wire.SignerLimited, nil, 0},
		{"narrowed with signers add", "joe", wire.SignerLimited, before, 0},
		{"applied", "joe", wire.SignerLimited, after, 0},
		{"widened with signers add", "joe", wire.SignerFull, after, 0},
		{"always limited", "ci", wire.SignerFull, nil, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			report := wire.MachineSigners{TeamReport: tt.list, Signers: []wire.ReportedSigner{{Fingerprint: fp(tt.key), Kind: tt.kind}}}
			c := signerAudit{listsInForce: inForce, machineNamesByID: map[string]string{"m": "m"}, reportsByMachine: map[string]wire.MachineSigners{"m": report}}
			if got := c.unappliedRestrictions(); len(got) != tt.want {
				t.Errorf("got %v, want %d keys", got, tt.want)
			}
		})
	}
}
