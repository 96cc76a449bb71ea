package setup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/recoverykey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/tarfiles"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/planed/backup"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
)

// restoringFile exists while a restore changes the data, and has its command. The services are disabled for as long.
const restoringFile = backupSettings + "/restoring"

// RestoreOptions are the further options of Restore.
type RestoreOptions struct {
	File string
	Pin  string // replaces the pin in the recovery key's file
	// With one of these, as in restore.Options, the server does not wait for a team's administrator.
	Audit  string
	Accept bool

	DatabaseLost bool // as in restore.Options
}

// restoration is one run of Restore.
type restoration struct {
	*server
	RestoreOptions
	key     recoverykey.Key
	file    *os.File
	archive *backup.Archive
	saved   savedServer
	unused  bool // the host has another plane, where nobody has logged in

	planeSecret, depotSecret secret.Text // empty unless the server waits for an administrator
	report                   restore.Report
}

// Restore brings a server back from a backup, and starts it.
func Restore(ctx context.Context, o Options, from RestoreOptions) (*Result, error) {
	unlock, err := lockHost()
	if fault.CodeOf(err) == "no_systemd" {
		return nil, fault.Of(err).WithHint("to verify the backup and extract its files, add: --unpack restored")
	}
	if err != nil {
		return nil, err
	}
	defer unlock()

	s := &server{Options: o, sources: map[unit]string{}, isRestore: true}
	r := &restoration{server: s, RestoreOptions: from}
	if err := r.open(ctx); err != nil {
		return nil, err
	}
	defer r.file.Close()

	waits := from.Audit == "" && !from.Accept
	if waits {
		r.planeSecret = secret.New("fi_")
		r.depotSecret = secret.New("fd_")
	}

	ctx, cancel := context.WithTimeout(ctx, partTimeout)
	defer cancel()

	err = runSteps(ctx, r.checkPresentPlane, r.checkAuditFile, r.checkDSNFile, s.readLayout, s.checkUnits, s.checkPorts, s.checkInviteFile,
		s.installPrograms, r.begin, r.setUnusedAside, r.restoreSettings, r.restoreOptionFiles, r.restorePlane, r.restoreDepot,
		r.takeLaterURL, r.noteOtherURLs, r.writeInvitation, r.finish, r.checkStoreOption,
		s.readLayout, s.leaveNginx, s.turnOnAudit, s.startPlane, s.startDepot, s.startNginx, s.startBackupTimer)
	if err != nil {
		return nil, err
	}

	result := s.result(ctx)
	result.Invited = waits
	result.Restored = &r.report
	return result, nil
}

// Unpack verifies a backup, and writes its files into a new directory. It needs neither root nor systemd.
func Unpack(o Options, from RestoreOptions, dir string) (datadir.Plane, error) {
	r := &restoration{server: &server{Options: o}, RestoreOptions: from}
	if err := r.open(context.Background()); err != nil {
		return datadir.Plane{}, err
	}
	defer r.file.Close()

	if err := os.Mkdir(dir, 0o700); err != nil {
		return datadir.Plane{}, fault.Of(err).WithHint("pass a directory that does not exist yet to --unpack")
	}

	err := r.archive.Each(func(name string, _ int64, content io.Reader) error {
		return tarfiles.Extract(filepath.Join(dir, name), content)
	})
	if err != nil {
		return datadir.Plane{}, err
	}

	return r.saved.Plane, durable.WriteFile(filepath.Join(dir, depotPart, "depot.lock"), nil, 0o600) // depotd knows its directory by this file
}

// open verifies the backup. After a success, the caller must close r.file.
func (r *restoration) open(ctx context.Context) (err error) {
	if r.key, err = readRecoveryKey(r.RecoveryKey); err != nil {
		return err
	}

	verifying := r.key
	verifying.Pin = cmp.Or(r.Pin, r.key.Pin)
	if verifying.Pin == "" {
		return fault.Usagef("%s is missing the line with the plane's pin", r.RecoveryKey).
			WithHint("pass the pin with --ca-pin; you can find it in the original fleet.invite")
	}

	if r.file, err = os.Open(r.File); err != nil {
		return fmt.Errorf("cannot read the backup: %w", err)
	}

	stop := context.AfterFunc(ctx, func() { r.file.Close() }) // verifying a large backup takes minutes
	defer stop()

	if err := r.verify(verifying); err != nil {
		r.file.Close()
		return fmt.Errorf("cannot restore %s: %w", r.File, err)
	}

	r.Say("backup", "verified: %s as of %s", r.saved.Plane.URL, printable.Time(r.saved.At))
	for _, path := range r.saved.Lacks {
		r.Say("backup", "does not include %s, which the options refer to; the server may not start until you put it there", path)
	}
	if r.saved.DSNFile != "" {
		r.Say("backup", "does not include the connection string in %s; the restored plane does not use PostgreSQL, so stop the other replicas, then migrate it to an empty database", r.saved.DSNFile)
	}

	return nil
}

func (r *restoration) verify(key recoverykey.Key) error {
	info, err := r.file.Stat()
	if err != nil {
		return err
	}

	if r.archive, err = backup.Open(r.file, info.Size(), key); err != nil {
		return err
	}

	text, err := r.archive.Read(serverFile, maxFile)
	if err != nil {
		return err
	}
	if json.Unmarshal(text, &r.saved) != nil || r.saved.Format != savedFormat {
		return fault.New(fault.Refused, "backup_unusable", "it was written by a newer planed").WithHint("install that version on this host")
	}

	return nil
}

// checkPresentPlane keeps a restore from replacing a plane that people use. It chooses the URLs.
func (r *restoration) checkPresentPlane(ctx context.Context) error {
	present, err := datadir.Load(PlaneDir)
	isSame := err == nil && present.CreatedAt.Equal(r.saved.Plane.CreatedAt.Time)
	switch {
	case isSame && planeUnit.active(ctx) && !isRestored():
		return fault.New(fault.Refused, wire.CodeConflict, "this plane is running, and a restore would undo all its changes since the backup").
			WithHint("to restore anyway, run systemctl stop planed, then run this command again\nto finish a restore that already started the plane, run: sudo planed setup")
	case isSame: // the host's own URLs are at least as new
		settings, err := readFile(depotSettings)
		r.URL = cmp.Or(r.URL, present.URL)
		r.DepotURL = cmp.Or(r.DepotURL, setting(settings, "URL"), r.saved.Depot)
		return err
	}

	r.URL = cmp.Or(r.URL, r.saved.Plane.URL)
	r.DepotURL = cmp.Or(r.DepotURL, r.saved.Depot)
	if err != nil { // readLayout reports a damaged file
		return nil
	}

	if used, err := hasPeople(ctx); err != nil || used {
		return cmp.Or[error](err, fault.New(fault.Refused, wire.CodeConflict, "this host already has another active plane at %s", present.URL).
			WithHint("use another host, or stop planed and depotd, and move these away: %s", command.Quote(serverDirs()...)))
	}

	r.unused = true
	return nil
}

// serverDirs returns the directories of a server. The plane's comes last, because it shows that a host has one.
func serverDirs() []string {
	depot, _ := filepath.EvalSymlinks(depotDir) // a missing one stays missing
	return []string{cmp.Or(depot, depotDir), filepath.Dir(depotSettings), recipientFile, PlaneDir}
}

func (r *restoration) checkAuditFile(context.Context) error {
	if _, err := os.Stat(r.Audit); err != nil && r.Audit != "" {
		return fmt.Errorf("cannot read the audit log: %w", err)
	}
	return nil
}

// checkDSNFile refuses early, because the restore needs this file to retire the database, after it has stopped the services.
func (r *restoration) checkDSNFile(context.Context) error {
	file, _ := datadir.DSNFile(PlaneDir) // the restore reports a damaged record
	if file == "" || r.unused || r.DatabaseLost || exists(file) {
		return nil
	}
	return fault.New(fault.NotFound, wire.CodeNotFound, "cannot reach the plane's database: %s is missing", file).
		WithHint("put that file back, or stop all replicas and add --database-lost")
}

// checkStoreOption keeps the services off while the plane cannot start. A restored store is always a file.
func (r *restoration) checkStoreOption(ctx context.Context) error {
	options, err := r.planeOptions(ctx)
	file := options.get("postgres-dsn-file")
	if err != nil || file == "" {
		return err
	}
	return fault.New(fault.Refused, wire.CodeConflict, "the data is restored to a file, but the plane's options still name the database in %s", file).
		WithHint(
			"remove --postgres-dsn-file from the options, or move the store to an empty database with: sudo planed migrate --from %s --postgres-dsn-file %s\n"+
				"then start the server with: sudo planed setup", PlaneDir, command.Quote(file))
}

func (s *server) checkNoRestore(context.Context) error {
	again, err := readFile(restoringFile)
	if err != nil || again == "" {
		return err
	}
	return fault.New(fault.Refused, wire.CodeConflict, "there is an unfinished restore on this host").
		WithHint("%s\nto abandon a restore that has not changed any data, remove %s", again, restoringFile)
}

// begin keeps a reboot from starting half a server.
func (r *restoration) begin(ctx context.Context) error {
	for _, u := range []unit{planeUnit, depotUnit} {
		if err := u.control(ctx, "disable"); err != nil {
			return err
		}
		if err := u.control(ctx, "stop"); err != nil {
			return err
		}
	}

	dir, err := os.Getwd()
	if err != nil {
		return err
	}

	return putBackupSetting(restoringFile, []byte(command.Quote("cd", dir)+" && "+sameWithSudo()))
}

// setUnusedAside undoes a planed setup that a person has run before the restore.
func (r *restoration) setUnusedAside(context.Context) error {
	if !r.unused {
		return nil
	}

	latest := filepath.Join(BackupDir, backup.Latest)
	if (backup.Dir{Path: BackupDir}).LatestName() != "" { // the daily fetch must not replace a real backup with that plane's
		if err := durable.Remove(latest); err != nil {
			return err
		}
	}

	for _, path := range serverDirs() {
		if err := restore.SetAside(path, ".unused"); err != nil {
			return err
		}
	}

	r.Say("plane", "moved the unused plane to %s.unused.*", PlaneDir)
	return nil
}

// feed gives a part of the backup to the command that restores it.
func (r *restoration) feed(cmd *exec.Cmd, part string, opensWith secret.Text) ([]byte, error) {
	if !opensWith.Empty() {
		cmd.Args = append(cmd.Args, opensWith.Digest().Hex())
	}
	return writeTo(cmd, func(w io.Writer) error { return r.archive.WritePart(w, part) })
}

func (r *restoration) restorePlane(ctx context.Context) error {
	account, err := r.planeAccount(ctx)
	if err != nil {
		return err
	}

	cmd := commandAs(ctx, account, planeUnit.program(ctx), "restore-part", "--data", PlaneDir)
	if r.Audit != "" {
		audit, err := os.Open(r.Audit)
		if err != nil {
			return err
		}
		defer audit.Close()
		cmd.ExtraFiles = []*os.File{audit}
		cmd.Args = append(cmd.Args, "--replay-audit")
	}

	if r.DatabaseLost {
		cmd.Args = append(cmd.Args, "--database-lost")
	}

	report, err := r.feed(cmd, planePart, r.planeSecret)
	if err != nil {
		return err
	}

	if r.plane, err = datadir.Load(PlaneDir); err != nil {
		return err
	}

	r.Say("plane", "restored in %s, with the pin %s", PlaneDir, r.plane.CAPin)
	return json.Unmarshal(report, &r.report)
}

// takeLaterURL gives the plane the URL to which its machines have moved since the backup.
func (r *restoration) takeLaterURL(context.Context) (err error) {
	was := r.plane.URL
	if was == r.want.plane {
		return nil
	}
	restoreOwner := datadir.KeepOwner(PlaneDir)
	r.plane, err = datadir.Update(PlaneDir, func(p *datadir.Plane) {
		p.URL = r.want.plane
		p.Former = slices.DeleteFunc(slices.Insert(p.Former, 0, was), func(url string) bool { return url == p.URL })
	})
	return cmp.Or(err, restoreOwner())
}

// noteOtherURLs gives the way back, because a repeated restore keeps the host's URLs.
func (r *restoration) noteOtherURLs(context.Context) error {
	const note = "has the URL %s; if the machines have not moved there, run systemctl stop planed, then run this command again with %s %s"
	if r.want.plane != r.saved.Plane.URL {
		r.Say("plane", note, r.want.plane, "--url", r.saved.Plane.URL)
	}
	if saved, err := wire.NormalizePlaneURL(r.saved.Depot); err == nil && r.want.depot != saved {
		r.Say("depot", note, r.want.depot, "--depot-url", saved)
	}
	return nil
}

func (r *restoration) restoreDepot(ctx context.Context) error {
	if !exists(depotDir) { // systemd chooses the depot's account
		_, err := run(ctx, "systemd-run", "--collect", "--service-type=oneshot", "-pDynamicUser=yes", "-pUser="+string(depotUnit),
			"-pStateDirectory="+filepath.Base(depotDir), "-pStateDirectoryMode=0700", "true")
		if err != nil {
			return err
		}
	}

	err := withDepotd(ctx, "restore-part", func(cmd *exec.Cmd) error {
		_, err := r.feed(cmd, depotPart, r.depotSecret)
		return err
	})
	if err != nil {
		return err
	}

	if err := r.readDepotPin(); err != nil {
		return err
	}

	r.Say("depot", "restored in %s, with the pin %s", depotDir, r.depotPin)
	return nil
}

func (r *restoration) writeInvitation(context.Context) error {
	if r.planeSecret.Empty() {
		return nil
	}
	if err := r.putInvitation(r.planeSecret, r.depotSecret); err != nil {
		return err
	}
	r.Say("invitation", "wrote %s; it is valid until the server is up to date", r.InviteFile)
	return nil
}

// finish leaves a host on which Run can do the rest.
func (r *restoration) finish(ctx context.Context) error {
	if !exists(recipientFile) {
		if err := keepRecipient(r.key); err != nil {
			return err
		}
		r.Say("backup", "future backups are encrypted for %s; if you have since replaced that key, run: sudo planed setup --new-recovery-key --recovery-key new.key", r.RecoveryKey)
	}

	if err := recordBackup(r.saved.At, r.saved.Plane); err != nil {
		return err
	}
	if err := r.renewAuditFile(ctx); err != nil {
		return err
	}

	return durable.Remove(restoringFile)
}

// renewAuditFile makes room for a new copy of the audit log, because the restored log does not continue the old copy.
func (r *restoration) renewAuditFile(ctx context.Context) error {
	account, err := r.planeAccount(ctx)
	if err != nil {
		return err
	}

	options, err := readPlaneOptions(ctx, account)
	sink := options.get("audit-sink")
	if err != nil || !filepath.IsAbs(sink) {
		return err
	}

	if sink != options.inConfig("audit-sink") { // only root writes the unit
		if err := makeDirFor(account, filepath.Dir(sink)); err != nil {
			return err
		}
	}

	if info, err := os.Lstat(sink); err != nil || !info.Mode().IsRegular() {
		_, err := output(commandAs(ctx, account, "mkdir", "-p", filepath.Dir(sink)))
		if err != nil && filepath.Dir(sink) != filepath.Dir(auditFile) { // systemd creates the usual directory
			r.Say("audit", "create the parent directory of %s for the plane's account", sink)
		}
		return nil
	}

	aside := restore.FreeName(sink + ".before-restore")
	if _, err := output(commandAs(ctx, account, "mv", sink, aside)); err != nil {
		return err
	}

	r.Say("audit", "the audit file from before this restore was moved to %s; use it for --replay-audit", aside)
	return nil
}
