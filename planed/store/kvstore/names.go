package kvstore

import (
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// MaxNamesakes limits the result of Tx.MachinesNamed, because thousands of machines can share an image's host name.
const MaxNamesakes = 16

// otherMachinesNamed is Tx.MachinesNamed without the machine with this ID.
func (t *tx) otherMachinesNamed(name, id string) ([]wire.MachineSortKey, error) {
	holders, err := t.MachinesNamed(name)
	return slices.DeleteFunc(holders, func(m wire.MachineSortKey) bool { return m.ID == id }), err
}

// withExactName keeps the machines whose name has the same case too.
func withExactName(machines []wire.MachineSortKey, name string) []wire.MachineSortKey {
	return slices.DeleteFunc(machines, func(m wire.MachineSortKey) bool { return m.Name != name })
}

// checkAdmittedName returns a *store.NameTakenError if the admission needs a free name, and a machine other than the one
// with this ID has it (R14).
func (t *tx) checkAdmittedName(a machine.Admission, id string) error {
	if !a.NeedsFreeName || a.Name == "" {
		return nil
	}

	holders, err := t.otherMachinesNamed(a.Name, id)
	if err != nil || len(holders) == 0 {
		return err
	}

	isReplacement, err := t.wasFreedForReplacement(a.Name)
	if err != nil {
		return err
	}
	if isReplacement { // web may have existed beside Web, and its successor may too
		holders = withExactName(holders, a.Name)
	}

	if len(holders) == 0 {
		return nil
	}
	return &store.NameTakenError{Holder: holders[0]}
}

// wasFreedForReplacement reports whether the name's last holder was renamed to make room for its successor.
func (t *tx) wasFreedForReplacement(name string) (bool, error) {
	id := string(t.Get(RetiredNames, []byte(name)))
	if id == "" {
		return false, nil
	}

	rows, err := t.Machines([]string{id})
	former := rows[id]
	if former == nil || former.Deleted != nil {
		return false, err
	}
	return strings.HasPrefix(former.Name, naming.ReplacedNamePrefix(id)), nil
}

// isSuggestedNameTaken reports whether r must not adopt the name of its host (R14).
func (t *tx) isSuggestedNameTaken(r *machine.Row, host string) (bool, error) {
	name := r.NameToCheck(host)
	if name == "" {
		return false, nil
	}
	holders, err := t.MachinesNamed(name)
	return len(holders) > 0, err
}

// recordReplacement links a machine that has just got the label replaced-by to its successor. The label holds only a name,
// which can later pass to an unrelated machine.
func (t *tx) recordReplacement(r *machine.Row, formerLabels map[string]string, now time.Time) error {
	r.Replaced = &wire.Replacement{FormerLabels: formerLabels, At: wire.Time{Time: now}}
	name := r.Labels[naming.ReplacedByLabel]
	if name == "" {
		return nil
	}

	holders, err := t.otherMachinesNamed(name, r.ID)
	if holders = withExactName(holders, name); len(holders) == 1 {
		r.Replaced.SuccessorID = holders[0].ID
	}
	return err
}
