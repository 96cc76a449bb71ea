package planehost

import (
	"crypto/rand"
	"strings"
)

// KeyChange is the starting point of a replacement of the server's keys. Progress is never stored: NextKeyStep compares
// the record with the server, so that any administrator can continue after a kill.
//
// Invariants (R63):
//
//   - No new secret enters a backup that the old recovery key opens.
//   - The final root is created after the intermediate is replaced, so it never certifies the old one.
//   - The intermediate is never replaced while a machine needs an earlier root.
type KeyChange struct {
	ID  string      `json:"id"`
	Old *ServerKeys `json:"old,omitempty"` // nil unless the server's keys are replaced
}

// ServerKeys identifies the keys that a backup or the directory of the server's keys holds.
type ServerKeys struct {
	RootPin         string `json:"root"`
	IntermediatePin string `json:"intermediate"`
	DepotPin        string `json:"depot"`
	Recipient       string `json:"recipient"`
	GateVersion     int64  `json:"gate,omitempty"`
}

// NewKeyChange returns a record with a new ID.
func NewKeyChange() KeyChange {
	return KeyChange{ID: strings.ToLower(rand.Text()[:8])}
}

// KeyStep is one step of a KeyChange.
type KeyStep string

// The steps, in their order. The three that create or distribute a root occur twice.
const (
	MoveRecoveryKey KeyStep = "moving the recovery key to this workstation"
	NewRecoveryKey  KeyStep = "creating a recovery key"
	NewInterimRoot  KeyStep = "creating an interim root"
	RotateToNext    KeyStep = "giving the machines the new root"
	FollowRoot      KeyStep = "giving the team the new root"
	RenewAuthority  KeyStep = "replacing the intermediate"
	NewFinalRoot    KeyStep = "creating the final root"
	MoveRootKey     KeyStep = "moving the root key to this workstation"
	NewDepotKey     KeyStep = "replacing the depot's key"
	FollowDepot     KeyStep = "giving the team the depot's new pin"
	RotateGate      KeyStep = "rotating the gate token"
	KeysAreNew      KeyStep = ""
)

// WorkstationKeys is what this workstation and its team know of the server's keys.
type WorkstationKeys struct {
	Recipient                string // of the recovery key in the change's directory
	KnowsRoot, KnowsDepotPin bool
}

// NextKeyStep returns the first step that the server still needs.
func (c *KeyChange) NextKeyStep(now KeyState, here WorkstationKeys) KeyStep {
	hasOldIntermediate := now.IntermediatePin == c.Old.IntermediatePin
	// Both keys must end up on one workstation, which may be another administrator's than at first.
	willGetRootKey := hasOldIntermediate || now.HasInterimKey || now.HasFinalKey
	switch {
	case now.HasRecoveryKey:
		return MoveRecoveryKey
	case now.Recipient == c.Old.Recipient, willGetRootKey && now.Recipient != here.Recipient:
		return NewRecoveryKey
	case now.NextRootPin != "":
		return RotateToNext
	case hasOldIntermediate && now.RootPin == c.Old.RootPin:
		return NewInterimRoot
	case !here.KnowsRoot:
		return FollowRoot
	case hasOldIntermediate:
		return RenewAuthority
	case now.HasInterimKey:
		return NewFinalRoot
	case now.HasFinalKey:
		return MoveRootKey
	case now.DepotPin == c.Old.DepotPin:
		return NewDepotKey
	case !here.KnowsDepotPin:
		return FollowDepot
	case c.Old.GateVersion > 0 && now.GateVersion == c.Old.GateVersion:
		return RotateGate
	}
	return KeysAreNew
}
