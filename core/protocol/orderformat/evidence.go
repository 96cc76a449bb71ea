package orderformat

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// EvidenceDigest returns a digest that binds a team's record to the order that ran (R52). The machine computes it from the
// order, and reports it with the result. A reader computes it from the record.
//
// "message" is what the signer has signed for the order's batch. The record is a leaf of the same tree, so no later
// record has that message. The plane does not know the message, and so cannot guess the command from the digest.
//
// The digest covers only what a record has, so it leaves out the values of variables, and the content of the input and of
// files. Its text must never change.
func EvidenceDigest(message []byte, signer string, o *wire.Order) string {
	variables := slices.DeleteFunc(slices.Sorted(maps.Keys(o.Env)), func(name string) bool { return name == wire.AuthorEnvVar })
	var fetch []wire.Exact
	if o.Depot != nil {
		fetch = o.Depot.Fetch
	}

	var text bytes.Buffer
	fmt.Fprintf(&text, "fleet-order-evidence/v1 %x\nargv %x\nscript %x\nplace %x %x\n", signer, o.Argv, o.Script, o.Workspace, o.Dir)
	fmt.Fprintf(&text, "variables %x\ninput %t\nfiles %t\nfetch %x\n", variables, len(o.Input) > 0, o.HasFiles(), fetch)
	if p := o.Phases; p != nil {
		fmt.Fprintf(&text, "verify %x\nundo %x\nreboot %t\n", scriptContent(p.Verify), scriptContent(p.Undo), p.Reboot)
	}

	return shortMAC(message, text.String())
}

func scriptContent(script *wire.OrderScript) []byte {
	if script == nil {
		return nil
	}
	return script.Content
}
