package localstate

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestSharedNameBelongsToNeitherMachine(t *testing.T) { // R48
	for other, want := range map[string]string{"db": "", "web": CodeNameTaken} {
		p, id := &Plane{dir: t.TempDir()}, wire.NewMachineID()
		p.team.entriesByID = map[string]appliedEntry{id: {Name: "web"}, wire.NewMachineID(): {Name: other}}
		if err := p.TeamEntries().CheckNameIsFree(id, "web"); fault.CodeOf(err) != want {
			t.Errorf("other machine named %s: got %v, want code %q", other, err, want)
		}
	}
}

func TestMachineIDCannotNameAnotherFile(t *testing.T) { // R48
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	for id, want := range map[string]bool{wire.NewMachineID(): true, "../other": false} {
		p := &Plane{dir: t.TempDir()}
		for name, err := range map[string]error{
			"KeepKey":         p.MachineKeys().SaveSigningKey(id, key.Public()),
			"ForgetKey":       p.MachineKeys().ForgetSigningKey(id),
			"KeepAudienceKey": p.MachineKeys().SaveAudienceKey(id, AudienceKeyRecord{MachineName: "web"}),
			"Admissions.Keep": p.Admissions().Save(id, Admission{}),
		} {
			if (err == nil) != want {
				t.Errorf("%s(%s): got %v", name, id, err)
			}
		}
	}
}
