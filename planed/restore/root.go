package restore

import (
	"context"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store"
)

// MissingFilesHint returns the hint for a data directory that lacks the plane's own files.
func MissingFilesHint(dir string) string {
	return "a backup contains no keys; copy the saved files from the plane's data directory into " + command.Quote(dir) +
		" (at least plane.json, root.pem, intermediate.pem and intermediate.key), and run this command again"
}

// checkMachinesTrustRoot refuses a backup whose machines do not trust the root in the data directory. That is the root of another
// plane, or one that the plane had replaced before the backup. A newer root of the same plane is accepted, because the
// machines have moved to it since.
func (o Options) checkMachinesTrustRoot(ctx context.Context, st store.Backup, r *Report) error {
	here, err := datadir.RootCAInfo(o.Dir)
	if err != nil {
		return fault.Of(err).WithHint("%s", MissingFilesHint(o.Dir))
	}

	then, err := st.BackupRoot()
	if err != nil {
		return err
	}

	r.CAPin = then.CAPin
	if then.CAPin == "" {
		then.PlaneCreated, err = planeCreatedAt(ctx, st)
		if err != nil {
			return err
		}
	}

	var refusal *fault.Error
	switch {
	case then.CAPin == here.CAPin:
	case !then.PlaneCreated.IsZero() && then.PlaneCreated.Sub(here.PlaneCreated).Abs() > time.Millisecond:
		refusal = fault.New(fault.Refused, "other_root",
			"backup %s belongs to another plane: its machines do not trust the root certificate in %s", o.BackupFile, o.Dir)
	case !here.ValidFrom.IsZero() && here.ValidFrom.Before(then.ValidFrom):
		refusal = fault.New(fault.Refused, "other_root", "the root certificate in %s is outdated: the backup requires root %s", o.Dir, then.CAPin)
	}

	if refusal == nil {
		return nil
	}

	if o.AcceptOtherRoot {
		r.AcceptedOtherRoot = true
		return nil
	}

	return refusal.WithHint("%s\nif these files are lost, add --accept-other-root, and install every machine again", MissingFilesHint(o.Dir))
}

// planeCreatedAt returns when planed init ran, according to the audit log. It returns the zero time if that entry is pruned.
func planeCreatedAt(ctx context.Context, st store.Auditor) (time.Time, error) {
	log, err := st.Audit(ctx, store.AuditFilter{Limit: 1})
	if err != nil || len(log.Entries) == 0 || log.Entries[0].Actor != "local:init" {
		return time.Time{}, err
	}
	return log.Entries[0].At.Time, nil
}
