package kvstore

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/quickjson"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store/storetest"
)

func TestRecordGetsQuickDecoder(t *testing.T) {
	key := secret.New("fm_").Digest()
	r, _ := machine.New(wire.NewMachineID(), machine.Admission{CredentialDigest: key, Labels: map[string]string{"env": "prod"}}, storetest.Base)
	body := storetest.Running("disk_floor")
	body.Capacity, body.HaveMaterialVersions = &wire.Capacity{Load: 0.5}, map[string]int64{wire.MaterialURL: 1}
	r.RecordCheckIn(machine.CheckIn{Presented: machine.Bearer(key), BodyDigest: machine.DigestBody(nil), At: storetest.Base}, &body)
	if b := EncodeMachine(r, 1); len(r.Reported.Blockers) != 1 || !quickjson.DecodeFastOnly(b, new(machineRecord)) {
		t.Errorf("EncodeMachine(r, 1): got %s, want a record with one blocker that the quick decoder accepts", b)
	}
}
