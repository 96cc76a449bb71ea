// Package orderspec describes what an order does and when, as plain values. Package batch signs and submits such
// orders.
//
// This package must not read files or use the network, so that pure decision code such as the release planner can
// import it.
package orderspec

import (
	"errors"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// Work is a command and its options. It may have been written by someone else, so it never contains local paths. Fields
// that also exist in wire.Order have the same meaning.
type Work struct {
	Argv      []wire.Exact     `json:"argv"`
	Script    []byte           `json:"script,omitempty"`
	Workspace string           `json:"workspace,omitempty"`
	Dir       string           `json:"dir,omitempty"`
	TimeoutS  int64            `json:"timeout_s,omitempty"`
	Replaces  string           `json:"replaces,omitempty"`
	RunAlone  bool             `json:"alone,omitempty"`
	InTurn    bool             `json:"in_turn,omitempty"`
	IsRepair  bool             `json:"repair,omitempty"`
	NotBefore time.Time        `json:"not_before,omitzero"`
	Window    wire.DailyWindow `json:"window,omitzero"`
	// Files has the names of the files of --file, and FilesSHA256 the digest of their archive once it is uploaded.
	Files       []FileName    `json:"files,omitempty"`
	FilesSHA256 string        `json:"files_sha256,omitempty"`
	FetchPaths  []wire.Exact  `json:"fetch,omitempty"` // see wire.OrderDepot
	Exclude     wire.Excludes `json:"exclude,omitempty"`
	// Phases holds the verify, undo and reboot steps. An older fleet rejects a record with this unknown field, which is
	// intended: it would otherwise retry the change without its undo.
	Phases *wire.OrderPhases `json:"phases,omitempty"`
	// Release is set if the work is a version of a release.
	Release *wire.ReleaseMark `json:"release,omitempty"`
	// EachName is the name under which each machine receives its per-machine file (--each).
	EachName wire.Exact `json:"each,omitempty"`
	// GuardFiles is set if a limited key chose the files but another key signs the order. The machine then keeps the
	// files from changing how the scripts run, as it would in the limited key's own order.
	GuardFiles bool `json:"guarded,omitempty"`
	// ValidUntil is an expiry time that the user chose. If it is zero, an order expires Lifetime after it is signed.
	ValidUntil time.Time     `json:"until,omitzero"`
	Lifetime   time.Duration `json:"life_ns,omitempty"`
}

// FileName is the name under which a file arrives on a machine. It is not a path of this workstation.
type FileName struct{ name wire.Exact }

// BaseName returns a path's base name as a FileName. For "/" it returns an empty name, so that a FileName is never an
// absolute path.
func BaseName(path wire.Exact) FileName {
	name := strings.TrimPrefix(filepath.Base(string(path)), "/")
	return FileName{wire.Exact(name)}
}

// String returns the name for display.
func (n FileName) String() string { return string(n.name) }

// MarshalJSON implements json.Marshaler.
func (n FileName) MarshalJSON() ([]byte, error) { return n.name.MarshalJSON() }

// UnmarshalJSON implements json.Unmarshaler. If the document contains a path, it keeps only the base name.
func (n *FileName) UnmarshalJSON(text []byte) error {
	var path wire.Exact
	err := path.UnmarshalJSON(text)
	*n = BaseName(path)
	return err
}

// BaseOrder returns the part of an order that is the same for all machines.
func (w *Work) BaseOrder(env map[string]wire.Exact, input []byte, now time.Time) *wire.Order {
	o := &wire.Order{
		Schema:     wire.SchemaOrderText,
		Env:        env,
		Input:      input,
		Argv:       w.Argv,
		Workspace:  w.Workspace,
		Dir:        w.Dir,
		TimeoutS:   w.TimeoutS,
		Replaces:   w.Replaces,
		Alone:      w.RunAlone,
		Script:     w.Script,
		InTurn:     w.InTurn,
		Repair:     w.IsRepair,
		Phases:     w.Phases,
		Window:     w.Window,
		Release:    w.Release,
		GuardFiles: w.GuardFiles,
		SignedAt:   wire.HashedTime{Time: now},
		NotBefore:  wire.HashedTime{Time: w.NotBefore.UTC().Truncate(time.Millisecond)},
		ExpiresAt:  wire.HashedTime{Time: now.Add(w.Lifetime)},
	}

	if !w.ValidUntil.IsZero() {
		o.ExpiresAt.Time = w.ValidUntil.UTC().Truncate(time.Millisecond)
	}

	return o
}

// SendsOrFetchesFiles reports whether the work needs a depot.
func (w *Work) SendsOrFetchesFiles() bool { return len(w.Files) > 0 || len(w.FetchPaths) > 0 }

// SampleOrder returns a stand-in order with every field that a key's limits can restrict, so that the work can be checked
// against those limits. It is not addressed to any machine.
func (w *Work) SampleOrder(env map[string]wire.Exact, input []byte, now time.Time) *wire.Order {
	o := w.BaseOrder(env, input, now)
	if w.EachName != "" {
		o.Each = &wire.PerMachineFile{Name: w.EachName}
	}
	if w.SendsOrFetchesFiles() {
		o.Depot = &wire.OrderDepot{Fetch: w.FetchPaths, Exclude: w.Exclude}
	}
	if len(w.Files) > 0 {
		o.Depot.Files = &wire.OrderFiles{ArchiveSHA256: w.FilesSHA256}
	}
	return o
}

// CheckAndApplyLimits is called before one key signs a command that another key, "by", wrote. That must not give "by" extra rights,
// so CheckAndApplyLimits returns an error unless "by" could order the command itself now.
//
// Machines apply extra restrictions to a limited key's own orders, but will not see that key on this one. So CheckAndApplyLimits
// applies those restrictions here, modifying Argv and Phases in place.
func (w *Work) CheckAndApplyLimits(by wire.Signer, env map[string]wire.Exact, input []byte, now time.Time) error {
	sample := w.SampleOrder(env, input, now)
	if err := orderformat.CheckExpiryAndLimits(by, sample, now); err != nil {
		return err
	}
	if by.HasAllowlist() && len(w.FetchPaths) > 0 {
		return errors.New("machines enforce --fetch limits only for orders that the limited key signed itself")
	}
	orderformat.RewriteForLimitedKey(by, sample) // the sample shares Argv and Phases with the work
	w.GuardFiles = sample.GuardFiles
	w.Replaces = sample.Replaces
	return nil
}
