package signerfile

import (
	"reflect"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func FuzzPackedRights(f *testing.F) {
	f.Add(packLimitsAsScriptName(&wire.SignerLimits{AllowedCommands: [][]string{{"sh", "-c", `echo "ä,~" | cat`}}, AllowFiles: true, PublishableReleases: []string{"till"},
		FetchDirs: []string{"/srv/my data"}, OnMachineTags: []string{wire.MachineTagFromAudience("a")}, SourceSelector: "site in (a,b)"}))
	f.Add(packedRightsPrefix + "view:")

	f.Fuzz(func(t *testing.T, name string) {
		var limits, again wire.SignerLimits
		if !unpackLimits(&limits, name) {
			return
		}
		packed := packLimitsAsScriptName(&limits)
		if SanitizeScriptName(packed) != packed || !unpackLimits(&again, packed) || !reflect.DeepEqual(limits, again) {
			t.Errorf("%+v becomes %s, and then %+v", limits, packed, again)
		}
	})
}

func TestKeyWithUnknownLimitMayRunNothing(t *testing.T) { // R37
	for _, items := range []string{"command:id,on:a,weekday:monday", "command:id,fetch:data", "command:id,on:%zz", "selector:a"} {
		var key wire.Signer
		_, err := applyOptions(&key, []string{`script="` + noScript + " " + packedRightsPrefix + items + `"`})
		want := &wire.SignerLimits{AllowedScripts: []wire.AllowedScript{{SHA256: noScript, Name: packedRightsPrefix + items}}}
		if err != nil || !reflect.DeepEqual(key.Limits, want) {
			t.Errorf("%s: applyOptions: got key.Limits %+v, error %v; want key.Limits %v and no error", items, key.Limits, err, want)
		}
	}
}

func TestCommonMachinesNeverBecomeAll(t *testing.T) { // R46
	on := func(tags ...string) wire.Signer {
		return wire.Signer{OrdersOnly: true, Limits: &wire.SignerLimits{FetchDirs: []string{"/srv"}, OnMachineTags: tags}}
	}
	if _, left := IntersectRights(on("a"), on("b")); left {
		t.Error("keys for different machines share a right")
	}
	for _, pair := range [][2]wire.Signer{{on(), on("a")}, {on("a"), on()}, {on("a", "b"), on("a", "c")}} {
		if got, left := IntersectRights(pair[0], pair[1]); !left || !got.SameRights(on("a")) {
			t.Errorf("got %+v", got.Limits)
		}
	}
}
