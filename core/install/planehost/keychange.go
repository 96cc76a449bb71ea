package planehost

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// KeyChange is the starting point of fleet team stolen or fleet setup --new-keys. Progress is never stored: NextKeyStep compares
// the record with the server, so that any administrator can continue after a kill.
//
// Invariants (R63):
//
//   - No new secret enters a backup that the old recovery key opens.
//   - The final root is created after the intermediate is replaced, so it never certifies the old one.
//   - The intermediate is never replaced while a machine needs an earlier root.
type KeyChange struct {
	ID         string      `json:"id"`
	Theft      *Theft      `json:"theft,omitempty"`
	Old        *ServerKeys `json:"old,omitempty"` // nil unless the server's keys are replaced
	IsFinished bool        `json:"finished,omitempty"`
	// Command continues the change. Only the workstation's copy has it.
	Command string `json:"command,omitempty"`
}

// Theft is what a stolen laptop had.
type Theft struct {
	Member       string       `json:"member"`
	WasAdmin     bool         `json:"admin,omitempty"`
	IsOnlyAdmin  bool         `json:"only_admin,omitempty"` // the member added a new key with the stolen one, and no other administrator remains
	Since        time.Time    `json:"since"`
	Keys         []string     `json:"keys"` // fingerprints
	Jobs         []ExposedJob `json:"jobs,omitempty"`
	AddedKeys    []AddedKey   `json:"added_keys,omitempty"`
	Images       []string     `json:"images,omitempty"`
	HasNoHistory bool         `json:"no_history,omitempty"`   // the team's changes could not be reverted by time
	OthersAdded  []string     `json:"others_added,omitempty"` // members who stay, although the stolen keys added or invited them
}

// ExposedJob is a limited key that may have been made on the laptop.
type ExposedJob struct {
	Name     string `json:"name"`
	Key      string `json:"key"`       // a fingerprint
	AddAgain string `json:"add_again"` // the command that gives a new key the same limits
}

// AddedKey is a key that leaves the team with the stolen ones, because they added or changed it after the theft, even
// indirectly.
type AddedKey struct {
	Member    string `json:"member"`
	Key       string `json:"key"` // a fingerprint
	IsRemoved bool   `json:"removed,omitempty"`
}

// SinceFlagValue returns Since as a value of --since that means the same on every workstation.
func (t *Theft) SinceFlagValue() string { return t.Since.UTC().Format(time.RFC3339) }

// LaptopKeys returns the fingerprints of the member's keys and the jobs'.
func (t *Theft) LaptopKeys() []string {
	keys := append([]string{}, t.Keys...)
	for _, job := range t.Jobs {
		keys = append(keys, job.Key)
	}
	return keys
}

// AllKeys returns the fingerprints of all keys that leave the team.
func (t *Theft) AllKeys() []string {
	keys := t.LaptopKeys()
	for _, added := range t.AddedKeys {
		keys = append(keys, added.Key)
	}
	return keys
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
func NewKeyChange(theft *Theft) *KeyChange {
	return &KeyChange{ID: strings.ToLower(rand.Text()[:8]), Theft: theft}
}

func keyChangePath(stateDir, planeURL string) string {
	return filepath.Join(stateDir, "key-changes", secret.FromString(planeURL).Digest().Hex()[:16]+".json")
}

// LoadKeyChange returns this workstation's copy of a plane's latest record, or nil.
func LoadKeyChange(stateDir, planeURL string) (r *KeyChange, err error) {
	err = durable.ReadJSON(keyChangePath(stateDir, planeURL), &r)
	return r, err
}

// Save stores this workstation's copy.
func (r *KeyChange) Save(stateDir, planeURL string) error {
	path := keyChangePath(stateDir, planeURL)
	text, err := json.Marshal(r)
	if err := cmp.Or(err, durable.MkdirAll(filepath.Dir(path), 0o700)); err != nil {
		return err
	}
	return durable.WriteFile(path, text, 0o600)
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
func (r *KeyChange) NextKeyStep(now KeyState, here WorkstationKeys) KeyStep {
	hasOldIntermediate := now.IntermediatePin == r.Old.IntermediatePin
	// Both keys must end up on one workstation, which may be another administrator's than at first.
	willGetRootKey := hasOldIntermediate || now.HasInterimKey || now.HasFinalKey
	switch {
	case now.HasRecoveryKey:
		return MoveRecoveryKey
	case now.Recipient == r.Old.Recipient, willGetRootKey && now.Recipient != here.Recipient:
		return NewRecoveryKey
	case now.NextRootPin != "":
		return RotateToNext
	case hasOldIntermediate && now.RootPin == r.Old.RootPin:
		return NewInterimRoot
	case !here.KnowsRoot:
		return FollowRoot
	case hasOldIntermediate:
		return RenewAuthority
	case now.HasInterimKey:
		return NewFinalRoot
	case now.HasFinalKey:
		return MoveRootKey
	case now.DepotPin == r.Old.DepotPin:
		return NewDepotKey
	case !here.KnowsDepotPin:
		return FollowDepot
	case r.Old.GateVersion > 0 && now.GateVersion == r.Old.GateVersion:
		return RotateGate
	}
	return KeysAreNew
}
