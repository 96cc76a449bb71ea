package batch

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestPlaneCannotReplaceKeysOfAdmittedMachine(t *testing.T) { // R7
	oneTime, err := join.NewOneTimeKeys()
	if err != nil {
		t.Fatal(err)
	}

	public, err := oneTime.Public()
	if err != nil {
		t.Fatal(err)
	}

	forger := oneTime
	forger.SigningSeed = secret.FromString("other")
	for want, by := range map[string]join.OneTimeKeys{"": oneTime, "address_forged": forger} {
		r := newResults(t)
		home := map[string]string{"HOME": t.TempDir()}
		dirs := localstate.DirsOf(func(name string) string { return home[name] })
		p, err := dirs.SaveLogin(t.Context(), "https://a.example", "", "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana"})
		r.must(err)
		stored, _ := filepath.Glob(home["HOME"] + "/.local/state/fleet/planes/*/plane.json")
		entries := fmt.Appendf(nil, `{%q: {"join_address": %q, "join_key": %q}}`, r.machine, public.AudienceKey, public.SigningKey)
		r.must(os.WriteFile(filepath.Join(filepath.Dir(stored[0]), "team-machines.json"), entries, 0o600))

		row := wire.Machine{ID: r.machine}
		row.Agent.FeatureAnswers = []string{wire.FeatureProofs}
		row.SealedAudienceKey, err = by.SignAndSealKeys(r.machine, join.PublicKeys{AudienceKey: public.AudienceKey, SigningKey: r.key.Public()})
		r.must(err)
		err = (&Finder{Plane: p, Client: clientOfPlane(t, row)}).LearnKeyAfterJoin(t.Context(), r.machine)
		if key, _ := p.MachineKeys().SigningKey(r.machine); fault.CodeOf(err) != want || (key == r.key.Public()) != (want == "") {
			t.Errorf("got key %q, error %v; want code %q", key, err, want)
		}
	}
}
