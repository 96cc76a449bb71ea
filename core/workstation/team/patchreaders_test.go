package team

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyCurrentPatchRightReadsFiles(t *testing.T) { // R53
	now := time.Now()
	for name, change := range map[string]func(*wire.SignerLimits){
		"valid":         func(*wire.SignerLimits) {},
		"no right":      func(l *wire.SignerLimits) { l.AllowedScripts = nil },
		"other release": func(l *wire.SignerLimits) { l.PublishableReleases[0] = "menu" },
		"expired":       func(l *wire.SignerLimits) { l.ValidUntil.Time = now },
	} {
		limits := &wire.SignerLimits{AllowedScripts: []wire.AllowedScript{signerfile.PatchRight}, PublishableReleases: []string{"till"}, AllowFiles: true}
		change(limits)
		if got := mayReadReleaseFiles(teamlist.Key{Limits: limits}, "till", now); got != (name == "valid") {
			t.Errorf("%s: got allowed %t", name, got)
		}
	}
}
