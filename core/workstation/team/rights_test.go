package team

import (
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

func limitedTo(limits wire.SignerLimits) teamlist.Key {
	return teamlist.Key{OrdersOnly: true, Limits: &limits}
}

func TestGainsOfMember(t *testing.T) { // R46
	type limits = wire.SignerLimits
	id := [][]string{{"id"}}
	june := wire.Time{Time: time.Date(2027, 6, 1, 0, 0, 0, 0, time.UTC)}
	july := wire.Time{Time: june.AddDate(0, 1, 0)}
	script := func(sum string) []wire.AllowedScript { return []wire.AllowedScript{{SHA256: sum}} }
	student := limitedTo(limits{AllowedCommands: id, OnMachineTags: []string{"a"}, ValidUntil: june})
	job := limitedTo(limits{AllowedScripts: script("1")})
	member := teamlist.Key{}

	admin := teamlist.Key{Admin: true}
	for name, test := range map[string]struct {
		before, after teamlist.Key
		want          []RightsGain
	}{
		"same limits":          {student, student, nil},
		"same role":            {admin, admin, nil},
		"narrowed":             {admin, student, nil},
		"narrowed to a viewer": {student, limitedTo(limits{ViewOnly: true, ValidUntil: june}), nil},
		"promoted":             {member, admin, []RightsGain{GainAdmin}},
		"no flags":             {student, member, []RightsGain{GainRunAnything, GainAllMachines, GainNoExpiry, GainMember}},
		"only --until":         {student, limitedTo(limits{ValidUntil: july}), []RightsGain{GainRunAnything, GainAllMachines, GainLaterExpiry}},
		"without --on":         {student, limitedTo(limits{AllowedCommands: id, ValidUntil: june}), []RightsGain{GainAllMachines}},
		"without --until":      {student, limitedTo(limits{AllowedCommands: id, OnMachineTags: []string{"a"}}), []RightsGain{GainNoExpiry}},
		"another machine":      {student, limitedTo(limits{AllowedCommands: id, OnMachineTags: []string{"b"}, ValidUntil: june}), []RightsGain{GainMoreMachines}},
		"a command":            {job, student, []RightsGain{GainNewWork}},
		"another script":       {job, limitedTo(limits{AllowedScripts: script("2")}), []RightsGain{GainNewWork}},
		"files":                {job, limitedTo(limits{AllowedScripts: script("1"), AllowFiles: true}), []RightsGain{GainNewWork}},
		"a release":            {job, limitedTo(limits{AllowedScripts: script("1"), PublishableReleases: []string{"till"}}), []RightsGain{GainNewWork}},
		"a directory":          {job, limitedTo(limits{FetchDirs: []string{"/srv"}}), []RightsGain{GainNewWork}},
	} {
		change := RightsChange{KeysBefore: []teamlist.Key{test.before}, KeysAfter: []teamlist.Key{test.after}}
		if got := change.Gains(); !slices.Equal(got, test.want) {
			t.Errorf("%s, same key: got %q", name, got)
		}

		if got := change.RestrictsFullKey(); got != (name == "narrowed") {
			t.Errorf("%s: RestrictsFullKey is %t", name, got)
		}

		test.after.Fingerprint = "laptop"
		change.KeysAfter = []teamlist.Key{test.before, test.after}
		if got := change.Gains(); !slices.Equal(got, test.want) {
			t.Errorf("%s, new key: got %q", name, got)
		}
	}
}

func TestGainsOfMemberWithDifferentKeys(t *testing.T) { // R46
	full := func(fingerprint string) teamlist.Key {
		return teamlist.Key{Fingerprint: fingerprint}
	}
	phone := limitedTo(wire.SignerLimits{ViewOnly: true})
	phone.Fingerprint = "phone"

	before := []teamlist.Key{phone, full("desk")}
	if got := (RightsChange{before, append(before, full("laptop"))}).Gains(); got != nil {
		t.Errorf("a second full key gains %q", got)
	}
	if (RightsChange{before, []teamlist.Key{full("phone"), full("desk")}}).Gains() == nil {
		t.Error("a key that loses its limits gains nothing")
	}
}
