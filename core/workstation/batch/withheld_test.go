package batch

import (
	"fmt"
	"testing"

	"fleet.example/fleet/core/fault"
)

type lastNote struct {
	Printer
	text string
}

func (n *lastNote) Notef(format string, args ...any) { n.text = fmt.Sprintf(format, args...) }

// Notef would print a line break in an argument as a backslash and an n.
func TestNoteAboutWithheldSecretsHasOneLine(t *testing.T) {
	kiosk := new(PendingOrder)
	kiosk.Name = "kiosk"
	kiosk.Err = fault.Usagef("skipped").WithHint("one\ntwo")

	var note lastNote
	printWithheld(&note, []*PendingOrder{kiosk})
	if want := "fleet: kiosk: skipped; one; two"; note.text != want {
		t.Errorf("got %q, want %q", note.text, want)
	}
}
