package collection

import "testing"

func TestPlacement(t *testing.T) {
	for _, test := range []struct {
		name string
		arrival
		want placement
	}{
		{"whole file", arrival{}, placement{to: toName}},
		{"end of a part", arrival{hasPart: true, continuesPart: true}, placement{to: toName, removesPart: true}},
		{"rewritten since its part", arrival{hasPart: true}, placement{to: toName, movesPartAside: true}},
		{"first part", arrival{isCut: true}, placement{to: toPart}},
		{"longer part", arrival{isCut: true, hasPart: true, continuesPart: true}, placement{to: toPart}},
		{"different part", arrival{isCut: true, hasPart: true}, placement{to: toPart, movesPartAside: true}},
		{"late file", arrival{isLate: true}, placement{to: toName}},
		{"late end of a part", arrival{isLate: true, hasPart: true, continuesPart: true}, placement{to: toName, removesPart: true}},
		{"late file beside a newer part", arrival{isLate: true, hasPart: true}, placement{to: toName}},
		{"late first part", arrival{isLate: true, isCut: true}, placement{to: toAside}},
		{"late longer part", arrival{isLate: true, isCut: true, hasPart: true, continuesPart: true}, placement{to: toPart}},
		{"late different part", arrival{isLate: true, isCut: true, hasPart: true}, placement{to: toAside}},
	} {
		if got := test.placement(); got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

func TestOccupantResolution(t *testing.T) {
	for _, test := range []struct {
		name string
		occupant
		want, wantIfLate resolution
	}{
		{"parent directory", occupant{isDir: true}, leaveOccupant, leaveOccupant},
		{"file where a directory belongs", occupant{}, moveOccupantAside, moveArrivalAside},
		{"directory where the file belongs", occupant{isAtName: true, isDir: true}, moveOccupantAside, moveArrivalAside},
		{"confirmed file", occupant{isAtName: true, isSameFile: true}, leaveOccupant, leaveOccupant},
		{"start of the file", occupant{isAtName: true, isContinued: true}, extendOccupant, extendOccupant},
		{"other content", occupant{isAtName: true}, moveOccupantAside, moveArrivalAside},
	} {
		if got, late := test.resolution(false), test.resolution(true); got != test.want || late != test.wantIfLate {
			t.Errorf("%s: got %d and %d if late, want %d and %d", test.name, got, late, test.want, test.wantIfLate)
		}
	}
}
