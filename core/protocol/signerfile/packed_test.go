package signerfile

import (
	"reflect"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func FuzzPackedRights(f *testing.F) {
	f.Add(pack(&wire.SignerLimits{Commands: [][]string{{"sh", "-c", `echo "ä,~" | cat`}}, Files: true, Releases: []string{"till"},
		Fetch: []string{"/srv/my data"}, On: []string{wire.MachineTag("a")}, Selector: "site in (a,b)"}))
	f.Add(packedRights + "view:")

	f.Fuzz(func(t *testing.T, name string) {
		var limits, again wire.SignerLimits
		if !unpack(&limits, name) {
			return
		}
		packed := pack(&limits)
		if ScriptName(packed) != packed || !unpack(&again, packed) || !reflect.DeepEqual(limits, again) {
			t.Errorf("%+v becomes %s, and then %+v", limits, packed, again)
		}
	})
}

func TestKeyWithUnknownLimitMayRunNothing(t *testing.T) { // R37
	for _, items := range []string{"command:id,on:a,weekday:monday", "command:id,fetch:data", "command:id,on:%zz", "selector:a"} {
		var key wire.Signer
		_, err := applyOptions(&key, []string{`script="` + noScript + " " + packedRights + items + `"`})
		want := &wire.SignerLimits{Scripts: []wire.AllowedScript{{SHA256: noScript, Name: packedRights + items}}}
		if err != nil || !reflect.DeepEqual(key.Limits, want) {
			t.Errorf("%s: applyOptions: got key.Limits %+v, error %v; want key.Limits %v and no error", items, key.Limits, err, want)
		}
	}
}

func TestCommonMachinesNeverBecomeAll(t *testing.T) { // R46
	on := func(tags ...string) wire.Signer {
		return wire.Signer{OrdersOnly: true, Limits: &wire.SignerLimits{Fetch: []string{"/srv"}, On: tags}}
	}
	if _, left := Common(on("a"), on("b")); left {
		t.Error("keys for different machines share a right")
	}
	for _, pair := range [][2]wire.Signer{{on(), on("a")}, {on("a"), on()}, {on("a", "b"), on("a", "c")}} {
		if got, left := Common(pair[0], pair[1]); !left || !got.SameRights(on("a")) {
			t.Errorf("got %+v", got.Limits)
		}
	}
}
