package install

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestBegunApprovalEndsOnlyItsOwnHold(t *testing.T) { // R7
	for _, test := range []struct {
		holder   string
		claims   int
		obstacle bool
	}{{"kiosk-1", 1, false}, {"kiosk-1", 2, true}, {"", 2, true}, {"kiosk-2", 1, true}} {
		one := imageCopy{SerialNumber: "SN-1", heldReason: "held"}
		w := waitingCopies{copies: []imageCopy{one}, teamMachineBySerial: map[string]string{"SN-1": test.holder}, countBySerial: map[string]int{"SN-1": test.claims}}
		w.attachPendingApprovals(map[string]localstate.Approval{one.FingerprintCode().LookupPart: {MachineName: "kiosk-1"}})
		if got := w.copies[0]; got.interruptedApproval == nil || (got.heldReason != "") != test.obstacle {
			t.Errorf("%+v: the hold is %q", test, got.heldReason)
		}
	}
}

func TestCorrectedArgumentsRepeatNoApproval(t *testing.T) { // R7
	b := &localstate.Approval{MachineName: "k1", Labels: map[string]string{"shop": "7", "role": "till"}, ReplacesMachineID: "old", MovedLabelKeys: []string{"role"}}
	for _, test := range []struct {
		name          string
		labels        map[string]string
		replace, want bool
	}{
		{"k1", map[string]string{"shop": "7"}, true, true},
		{"k2", map[string]string{"shop": "7"}, true, false},
		{"k1", map[string]string{"shop": "8"}, true, false},
		{"k1", nil, true, false},
		{"k1", b.Labels, false, false},
	} {
		if matchesApproval(b, test.name, test.labels, test.replace) != test.want {
			t.Errorf("wrong result for %+v", test)
		}
	}
}

func TestApprovedCopyCannotTakeIDOfKnownMachine(t *testing.T) { // R7
	p, known := statetest.NewPlaneInTeam(t), wire.NewMachineID()
	if err := p.MachineKeys().SaveAudienceKey(known, localstate.AudienceKeyRecord{MachineName: "vault", Value: "audience.key"}); err != nil {
		t.Fatal(err)
	}

	for id, want := range map[string]string{wire.NewMachineID(): "", known: "machine_known"} {
		for _, begun := range []*localstate.Approval{nil, {MachineName: "kiosk"}} {
			err := checkAdmitAnswer(p, chosenCopy{interruptedApproval: begun}, wire.AdmitAnswer{Machine: id, Status: wire.AdmitNew})
			if fault.CodeOf(err) != want {
				t.Errorf("resumed %t: got %v, want code %q", begun != nil, err, want)
			}
		}
	}
}

func TestCodeApprovesNoCopyOfRetiredImage(t *testing.T) { // R7
	for retired, want := range map[bool]string{false: "", true: "image_retired"} {
		one := imageCopy{imageRetired: retired, interruptedApproval: &localstate.Approval{MachineName: "kiosk"}} // resuming needs no plane
		a := &imageApprovalRun{approveOptions: &approveOptions{approvalCode: one.FingerprintCode().LookupPart}}
		a.nameAndLabels.name = "kiosk"
		a.catchUp.SendEachToUnconfirmed = true

		err := a.chooseByCode(t.Context(), waitingCopies{copies: []imageCopy{one}})
		if fault.CodeOf(err) != want || (len(a.chosenCopies) == 0) != retired {
			t.Errorf("retired %t: got %d choices, error %v", retired, len(a.chosenCopies), err)
		}
	}
}
