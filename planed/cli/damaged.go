package cli

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store"
)

// reportDamagedStore implements `planed check` for a damaged store. It reports which audit entries can be salvaged.
func reportDamagedStore(c *command.Call, damage *store.DamagedError) error {
	dir := filepath.Dir(damage.Path)
	r, err := datadir.SalvageAudit(dir, io.Discard)
	if err != nil {
		return errors.Join(damage, err)
	}

	if c.WantsJSON() {
		if err := c.PrintJSON(admin.StoreCheckReport{Schema: admin.SchemaCheckReport, Problems: []string{damage.Error()}}); err != nil {
			return err
		}
	}

	f := fault.New(fault.Failure, "inconsistent", "%w", damage)
	const rest = "keys and certificates are not affected, because they are in other files; the rest of the store must come from a backup"
	if r.FirstEntry == 0 {
		return f.WithHint("no audit entry can be recovered\n%s: see planed help restore", rest)
	}

	return f.WithHint("%s:\n  planed audit export --data %s %s\n%s:\n  planed restore --data %[2]s --replay-audit %[3]s BACKUP",
		describeSalvageable(r), command.Quote(dir), command.Quote(filepath.Join(dir, "saved-audit.jsonl")), rest)
}

func describeSalvageable(r store.SalvageableAudit) string {
	words := fmt.Sprintf("the audit entries %d to %d can be recovered", r.FirstEntry, r.LastEntry)
	if r.MayBeTruncated {
		return words + ", but later ones may be lost, including any deletions and locks that they recorded"
	}
	return words + ", up to the end of the log"
}

// exportDamagedAudit implements `planed audit export` for a damaged store.
func exportDamagedAudit(c *command.Call, damage *store.DamagedError) error {
	return exportAndVerifyAudit(c, func(w io.Writer) error {
		r, err := datadir.SalvageAudit(filepath.Dir(damage.Path), w)
		if err != nil {
			return err
		}
		if r.FirstEntry == 0 {
			return damage
		}
		c.Notef("the store is damaged: %s", describeSalvageable(r))
		return nil
	})
}
