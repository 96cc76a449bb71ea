package order

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// confine returns a NotStarted error unless the signer may give this order. It changes the two fields that a signer with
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
	if choosesSurroundings || carriesFiles || o.Alone || o.Repair {
		return refused(wire.OrderNotAllowed)
	}
	if len(o.Script) > 0 {
		digest := wire.ScriptDigest(o.Script)
		i := slices.IndexFunc(by.Limits.Scripts, func(s wire.AllowedScript) bool { return s.SHA256 == digest })
		if i < 0 || len(o.Argv) > 1 {
			return refused(wire.OrderNotAllowed)
		}
		o.Argv = []wire.Exact{wire.Exact(by.Limits.Scripts[i].Name)}
	} else if !allowsCommand(by.Limits, o.Argv) {
		return refused(wire.OrderNotAllowed)
	}
	if o.Replaces != "" { // the tag must not make the machine refuse the orders of other signers
		sum := sha256.Sum256([]byte(by.Fingerprint + " " + o.Replaces))
		o.Replaces = hex.EncodeToString(sum[:])
	}
	return nil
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
