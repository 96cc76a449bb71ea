package install

import (
	"strings"
	"testing"
)

func TestCopyWithUsedSerialGetsCommandThatReplaces(t *testing.T) {
	var flashed imageCopy
	flashed.SerialNumber = "SN1"
	w := waitingCopies{copies: []imageCopy{flashed}, teamMachineBySerial: map[string]string{"SN1": "fen-1"}}
	among := []waitingCopyDoc{flashed.doc()}
	if lines := w.approveCommandHints(among); len(lines) != 1 || !strings.Contains(lines[0], among[0].Code+" --name fen-1 --replace") {
		t.Errorf("approveCommandHints(among): got %v, want one command with --name fen-1 --replace", lines)
	}
	w.copies[0].imageRetired = true
	if lines := w.approveCommandHints(among); lines != nil {
		t.Error(lines)
	}
}
