package order

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// confine returns a NotStarted error unless the signer may give this order. It changes the names and the tag that a signer with
// a list of commands may set, but must not choose freely.
//
// Such a signer decides when an allowed command runs, for how long, and where its output goes. Nothing else in the order
// reaches the command or another order. TestEveryOrderFieldIsJudged fails for a field that is not considered here.
func confine(o *wire.Order, by wire.Signer) error {
	if !by.Confined() {
		return nil
	}
	choosesSurroundings := len(o.Env) > 0 || len(o.Input) > 0 || o.Workspace != "" || o.Dir != ""
	carriesFiles := o.Depot.Content() != nil
	if choosesSurroundings || carriesFiles || o.Alone || o.Repair { // a reboot requires Alone
		return refused(wire.OrderNotAllowed)
	}
	for _, script := range o.Phases.Scripts() {
		name, allowed := allowedName(by.Limits, script.Content)
		if !allowed {
			return refused(wire.OrderNotAllowed)
		}
		script.Name = name
	}
	if len(o.Script) > 0 {
		name, allowed := allowedName(by.Limits, o.Script)
		if !allowed || len(o.Argv) > 1 {
			return refused(wire.OrderNotAllowed)
		}
		o.Argv = []wire.Exact{name}
	} else if !allowsCommand(by.Limits, o.Argv) {
		return refused(wire.OrderNotAllowed)
	}
	if o.Replaces != "" { // the tag must not make the machine refuse the orders of other signers
		sum := sha256.Sum256([]byte(by.Fingerprint + " " + o.Replaces))
		o.Replaces = hex.EncodeToString(sum[:])
	}
	return nil
}

// allowedName returns the name under which the limits allow a script.
func allowedName(limits *wire.SignerLimits, script []byte) (name wire.Exact, allowed bool) {
	digest := wire.ScriptDigest(script)
	i := slices.IndexFunc(limits.Scripts, func(s wire.AllowedScript) bool { return s.SHA256 == digest })
	if i < 0 {
		return "", false
	}
	return wire.Exact(limits.Scripts[i].Name), true
}

func allowsCommand(limits *wire.SignerLimits, argv []wire.Exact) bool {
	sameWord := func(allowed string, word wire.Exact) bool { return allowed == string(word) }
	return slices.ContainsFunc(limits.Commands, func(allowed []string) bool { return slices.EqualFunc(allowed, argv, sameWord) })
}

// checkUntil returns a NotStarted error if the signer's time has run out. The signer chooses the time in its order, so
// only the machine's clock counts. The machine starts no order while that clock differs from the plane's.
func checkUntil(by wire.Signer, now time.Time) error {
	if by.Expired(now) {
		return refused(wire.OrderSignerExpired)
	}
	return nil
}

// ownerOf returns the value of Entry.Signer for an order of this signer.
func ownerOf(by wire.Signer) string {
	if by.Confined() {
		return by.Fingerprint
	}
	return ""
}
