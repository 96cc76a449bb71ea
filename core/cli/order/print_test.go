package order

import (
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

func TestShowNamesWorkThatFleetHasWritten(t *testing.T) {
	argv := []wire.Exact{"sh", "text"}
	for kind, want := range map[string]string{
		"":               "sh text",
		wire.KindRun:     "sh text",
		wire.KindSigners: "(change of signers) sh text",
		wire.KindUpdate:  "(update) sh text",
	} {
		var out strings.Builder
		c := &command.Call{Stdout: command.NewText(&out)}
		err := errors.Join(printOrder(c, wire.OrderRecord{Kind: kind, Argv: argv}), printBatch(c, wire.Batch{About: &wire.BatchAbout{Kind: kind}, Argv: argv}))
		if err != nil || strings.Count(out.String(), "command:   "+want+"\n") != 2 {
			t.Errorf("kind %q: want %q for the order and the batch, got %v:\n%s", kind, want, err, &out)
		}
	}
}

func TestShowPromisesNoTextThatFleetLacks(t *testing.T) {
	var out strings.Builder
	c := &command.Call{Stdout: command.NewText(&out)}
	err := errors.Join(printOrder(c, wire.OrderRecord{Kind: wire.KindUpdate}), printBatch(c, wire.Batch{About: &wire.BatchAbout{Kind: wire.KindUpdate}}))
	if err != nil || strings.Count(out.String(), "command:   (update)\n") != 2 {
		t.Errorf("want only the kind for the order and the batch, got %v:\n%s", err, &out)
	}
}
