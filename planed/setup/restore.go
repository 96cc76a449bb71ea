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
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/backup"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
)

// restoringFile exists while a restore changes the data, and has its command. The services are disabled for as long.
const restoringFile = backupSettingsDir + "/restoring"

// RestoreOptions are the further options of Restore.
type RestoreOptions struct {
	BackupFile    string
	CAPinOverride string // replaces the pin in the recovery key's file
	// With one of these, as in restore.Options, the server does not wait for a team's administrator.
	AuditFile  string
	SkipReplay bool

	AcceptLostDatabase bool // as in restore.Options
}

// restoration is one run of Restore.
type restoration struct {
	*installer
	RestoreOptions
	recoveryKey    recoverykey.Key
	backupFile     *os.File
	archive        *backup.Archive
	manifest       backupManifest
	hasUnusedPlane bool // the host has another plane, where nobody has logged in

	planeInviteSecret, depotInviteSecret secret.Text // empty unless the server waits for an administrator
	report                               restore.Report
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

	s := &installer{Options: o, sourceProgramByUnit: map[unit]string{}, isRestore: true}
	r := &restoration{installer: s, RestoreOptions: from}
	if err := r.openAndVerifyBackup(ctx); err != nil {
		return nil, err
	}
	defer r.backupFile.Close()

	waits := from.AuditFile == "" && !from.SkipReplay
	if waits {
		r.planeInviteSecret = secret.New("fi_")
		r.depotInviteSecret = secret.New("fd_")
	}

	ctx, cancel := context.WithTimeout(ctx, partTimeout)
	defer cancel()

	err = runSteps(ctx, r.checkPlaneAndChooseURLs, r.checkAuditFile, r.checkDSNFile, s.loadOldAndNewLayout, s.checkUnits, s.checkPorts, s.checkInvitePath,
		s.installPrograms, r.stopAndMarkRestoring, r.moveUnusedPlaneAside, r.restoreSettings, r.restoreOptionFiles, r.restorePlane, r.restoreDepot,
		r.adoptNewerURL, r.reportChangedURLs, r.writeInvitation, r.finish, r.checkNoPostgresOption,
		s.loadOldAndNewLayout, s.stopUsingNginx, s.ensureAuditSink, s.startPlane, s.startDepot, s.startNginx, s.startBackupTimer)
	if err != nil {
		return nil, err
	}

	result := s.probeAndBuildResult(ctx)
	result.WroteInvitation = waits
	result.Restored = &r.report
	return result, nil
}

// UnpackBackup verifies a backup, and writes its files into a new directory. It needs neither root nor systemd.
func UnpackBackup(o Options, from RestoreOptions, dir string) (datadir.PlaneConfig, error) {
	r := &restoration{installer: &installer{Options: o}, RestoreOptions: from}
	if err := r.openAndVerifyBackup(context.Background()); err != nil {
		return datadir.PlaneConfig{}, err
	}
	defer r.backupFile.Close()

	if err := os.Mkdir(dir, 0o700); err != nil {
		return datadir.PlaneConfig{}, fault.Of(err).WithHint("pass a directory that does not exist yet to --unpack")
	}

	err := r.archive.Walk(func(name string, _ int64, content io.Reader) error {
		return tarfiles.WriteFileDurably(filepath.Join(dir, name), content)
	})
	if err != nil {
		return datadir.PlaneConfig{}, err
	}

	return r.manifest.Plane, durable.WriteFile(filepath.Join(dir, depotPart, "depot.lock"), nil, 0o600) // depotd knows its directory by this file
}

// openAndVerifyBackup verifies the backup. After a success, the caller must close r.backupFile.
func (r *restoration) openAndVerifyBackup(ctx context.Context) (err error) {
	if r.recoveryKey, err = readRecoveryKey(r.RecoveryKeyPath); err != nil {
		return err
	}

	verifying := r.recoveryKey
	verifying.PlaneCAPin = cmp.Or(r.CAPinOverride, r.recoveryKey.PlaneCAPin)
	if verifying.PlaneCAPin == "" {
		return fault.Usagef("%s is missing the line with the plane's pin", r.RecoveryKeyPath).
			WithHint("pass the pin with --ca-pin; you can find it in the original fleet.invite")
	}

	if r.backupFile, err = os.Open(r.BackupFile); err != nil {
		return fmt.Errorf("cannot read the backup: %w", err)
	}

	stop := context.AfterFunc(ctx, func() { r.backupFile.Close() }) // verifying a large backup takes minutes
	defer stop()

	if err := r.verifyAndReadManifest(verifying); err != nil {
		r.backupFile.Close()
		return fmt.Errorf("cannot restore %s: %w", r.BackupFile, err)
	}

	r.ReportStep("backup", "verified: %s as of %s", r.manifest.Plane.URL, printable.LocalTime(r.manifest.At))
	for _, path := range r.manifest.LacksPaths {
		r.ReportStep("backup", "does not include %s, which the options refer to; the server may not start until you put it there", path)
	}
	if r.manifest.OmittedDSNFile != "" {
		r.ReportStep("backup", "does not include the connection string in %s; the restored plane does not use PostgreSQL, so stop the other replicas, then migrate it to an empty database", r.manifest.OmittedDSNFile)
	}

	return nil
}

func (r *restoration) verifyAndReadManifest(key recoverykey.Key) error {
	info, err := r.backupFile.Stat()
	if err != nil {
		return err
	}

	if r.archive, err = backup.DecryptAndVerify(r.backupFile, info.Size(), key); err != nil {
		return err
	}

	text, err := r.archive.ReadFile(serverFile, maxFileSize)
	if err != nil {
		return err
	}
	if json.Unmarshal(text, &r.manifest) != nil || r.manifest.Format != manifestFormat {
		return fault.New(fault.Refused, "backup_unusable", "it was written by a newer planed").WithHint("install that version on this host")
	}

	return nil
}

// checkPlaneAndChooseURLs keeps a restore from replacing a plane that people use. It chooses the URLs.
func (r *restoration) checkPlaneAndChooseURLs(ctx context.Context) error {
	present, err := datadir.LoadPlaneConfig(PlaneDir)
	isSame := err == nil && present.CreatedAt.Equal(r.manifest.Plane.CreatedAt.Time)
	switch {
	case isSame && planeUnit.isActive(ctx) && !isLockedAfterRestore():
		return fault.New(fault.Refused, wire.CodeConflict, "this plane is running, and a restore would undo all its changes since the backup").
			WithHint("to restore anyway, run systemctl stop planed, then run this command again\nto finish a restore that already started the plane, run: sudo planed setup")
	case isSame: // the host's own URLs are at least as new
		settings, err := readFileOrEmpty(depotSettingsFile)
		r.URL = cmp.Or(r.URL, present.URL)
		r.DepotURL = cmp.Or(r.DepotURL, envFileValue(settings, "URL"), r.manifest.DepotURL)
		return err
	}

	r.URL = cmp.Or(r.URL, r.manifest.Plane.URL)
	r.DepotURL = cmp.Or(r.DepotURL, r.manifest.DepotURL)
	if err != nil { // loadOldAndNewLayout reports a damaged file
		return nil
	}

	if used, err := hasAnyoneLoggedIn(ctx); err != nil || used {
		return cmp.Or[error](err, fault.New(fault.Refused, wire.CodeConflict, "this host already has another active plane at %s", present.URL).
			WithHint("use another host, or stop planed and depotd, and move these away: %s", command.Quote(serverDirs()...)))
	}

	r.hasUnusedPlane = true
	return nil
}

// serverDirs returns the directories of a server. The plane's comes last, because it shows that a host has one.
func serverDirs() []string {
	depot, _ := filepath.EvalSymlinks(depotDir) // a missing one stays missing
	return []string{cmp.Or(depot, depotDir), filepath.Dir(depotSettingsFile), recipientFile, PlaneDir}
}

func (r *restoration) checkAuditFile(context.Context) error {
	if _, err := os.Stat(r.AuditFile); err != nil && r.AuditFile != "" {
		return fmt.Errorf("cannot read the audit log: %w", err)
	}
	return nil
}

// checkDSNFile refuses early, because the restore needs this file to retire the database, after it has stopped the services.
func (r *restoration) checkDSNFile(context.Context) error {
	file, _ := datadir.DSNFilePath(PlaneDir) // the restore reports a damaged record
	needsDatabase := file != "" && !r.hasUnusedPlane && !r.AcceptLostDatabase
	if !needsDatabase || exists(file) {
		return nil
	}
	return fault.New(fault.NotFound, wire.CodeNotFound, "cannot reach the plane's database: %s is missing", file).
		WithHint("put that file back, or stop all replicas and add --database-lost")
}

// checkNoPostgresOption keeps the services off while the plane cannot start. A restored store is always a file.
func (r *restoration) checkNoPostgresOption(ctx context.Context) error {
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

func (inst *installer) checkNoUnfinishedRestore(context.Context) error {
	again, err := readFileOrEmpty(restoringFile)
	if err != nil || again == "" {
		return err
	}
	return fault.New(fault.Refused, wire.CodeConflict, "there is an unfinished restore on this host").
		WithHint("%s\nto abandon a restore that has not changed any data, remove %s", again, restoringFile)
}

// stopAndMarkRestoring keeps a reboot from starting half a server.
func (r *restoration) stopAndMarkRestoring(ctx context.Context) error {
	for _, u := range []unit{planeUnit, depotUnit} {
		if err := u.systemctl(ctx, "disable"); err != nil {
			return err
		}
		if err := u.systemctl(ctx, "stop"); err != nil {
			return err
		}
	}

	dir, err := os.Getwd()
	if err != nil {
		return err
	}

	return putBackupSetting(restoringFile, []byte(command.Quote("cd", dir)+" && "+sudoCommandLine()))
}

// moveUnusedPlaneAside undoes a planed setup that a person has run before the restore.
func (r *restoration) moveUnusedPlaneAside(context.Context) error {
	if !r.hasUnusedPlane {
		return nil
	}

	latest := filepath.Join(BackupDir, backup.LatestLink)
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

	r.ReportStep("plane", "moved the unused plane to %s.unused.*", PlaneDir)
	return nil
}

// pipePartToCommand gives a part of the backup to the command that restores it.
func (r *restoration) pipePartToCommand(cmd *exec.Cmd, part string, opensWith secret.Text) ([]byte, error) {
	if !opensWith.Empty() {
		cmd.Args = append(cmd.Args, opensWith.Digest().Hex())
	}
	return runWithInput(cmd, func(w io.Writer) error { return r.archive.WriteDirAsTar(w, part) })
}

// joinAuditFiles returns an unnamed file with a copy of the audit log and its rotated files, which the plane's account may be
// unable to open. Through a pipe, a read error would look like the end of the log.
func joinAuditFiles(path string) (*os.File, error) {
	log, err := audit.OpenCopy(path)
	if err != nil {
		return nil, err
	}
	defer log.Close()

	joined, err := os.CreateTemp(filepath.Dir(PlaneDir), ".fleet-audit-*") // /tmp can be in memory
	if err != nil {
		return nil, err
	}
	os.Remove(joined.Name())

	if _, err = io.Copy(joined, log); err == nil {
		_, err = joined.Seek(0, io.SeekStart)
	}
	if err != nil {
		joined.Close()
		return nil, err
	}
	return joined, nil
}

func (r *restoration) restorePlane(ctx context.Context) error {
	account, err := r.ensurePlaneAccount(ctx)
	if err != nil {
		return err
	}

	cmd := commandAs(ctx, account, planeUnit.programPath(ctx), "restore-part", "--data", PlaneDir)
	if r.AuditFile != "" {
		log, err := joinAuditFiles(r.AuditFile)
		if err != nil {
			return fmt.Errorf("cannot read the audit log: %w", err)
		}
		defer log.Close()
		cmd.ExtraFiles = []*os.File{log}
		cmd.Args = append(cmd.Args, "--replay-audit")
	}

	if r.AcceptLostDatabase {
		cmd.Args = append(cmd.Args, "--database-lost")
	}

	report, err := r.pipePartToCommand(cmd, planePart, r.planeInviteSecret)
	if err != nil {
		return err
	}

	if r.plane, err = datadir.LoadPlaneConfig(PlaneDir); err != nil {
		return err
	}

	r.ReportStep("plane", "restored in %s, with the pin %s", PlaneDir, r.plane.CAPin)
	return json.Unmarshal(report, &r.report)
}

// adoptNewerURL gives the plane the URL to which its machines have moved since the backup.
func (r *restoration) adoptNewerURL(context.Context) (err error) {
	was := r.plane.URL
	if was == r.newLayout.planeURL {
		return nil
	}
	restoreOwner := datadir.PrepareChownOfNewFiles(PlaneDir)
	r.plane, err = datadir.UpdatePlaneConfig(PlaneDir, func(p *datadir.PlaneConfig) {
		p.URL = r.newLayout.planeURL
		p.FormerURLs = slices.DeleteFunc(slices.Insert(p.FormerURLs, 0, was), func(url string) bool { return url == p.URL })
	})
	ownerErr := restoreOwner() // also after a failure, so that root leaves no file of its own
	if err != nil {
		return err
	}
	return ownerErr
}

// reportChangedURLs gives the way back, because a repeated restore keeps the host's URLs.
func (r *restoration) reportChangedURLs(context.Context) error {
	const note = "has the URL %s; if the machines have not moved there, run systemctl stop planed, then run this command again with %s %s"
	if r.newLayout.planeURL != r.manifest.Plane.URL {
		r.ReportStep("plane", note, r.newLayout.planeURL, "--url", r.manifest.Plane.URL)
	}
	if saved, err := wire.NormalizePlaneURL(r.manifest.DepotURL); err == nil && r.newLayout.depotURL != saved {
		r.ReportStep("depot", note, r.newLayout.depotURL, "--depot-url", saved)
	}
	return nil
}

func (r *restoration) restoreDepot(ctx context.Context) error {
	if !exists(depotDir) { // systemd chooses the depot's account
		_, err := runProgram(ctx, "systemd-run", "--collect", "--service-type=oneshot", "-pDynamicUser=yes", "-pUser="+string(depotUnit),
			"-pStateDirectory="+filepath.Base(depotDir), "-pStateDirectoryMode=0700", "true")
		if err != nil {
			return err
		}
	}

	err := withDepotdCommand(ctx, "restore-part", func(cmd *exec.Cmd) error {
		_, err := r.pipePartToCommand(cmd, depotPart, r.depotInviteSecret)
		return err
	})
	if err != nil {
		return err
	}

	if err := r.loadDepotPin(); err != nil {
		return err
	}

	r.ReportStep("depot", "restored in %s, with the pin %s", depotDir, r.depotPin)
	return nil
}

func (r *restoration) writeInvitation(context.Context) error {
	if r.planeInviteSecret.Empty() {
		return nil
	}
	if err := r.writeInvitationFile(r.planeInviteSecret, r.depotInviteSecret); err != nil {
		return err
	}
	r.ReportStep("invitation", "wrote %s; it is valid until the server is up to date", r.InviteFile)
	return nil
}

// finish leaves a host on which Run can do the rest.
func (r *restoration) finish(ctx context.Context) error {
	if !exists(recipientFile) {
		if err := saveRecipient(r.recoveryKey); err != nil {
			return err
		}
		r.ReportStep("backup", "future backups are encrypted for %s; if you have since replaced that key, run: sudo planed setup --new-recovery-key --recovery-key new.key", r.RecoveryKeyPath)
	}

	if err := recordBackup(r.manifest.At, r.manifest.Plane); err != nil {
		return err
	}
	if err := r.moveAuditFileAside(ctx); err != nil {
		return err
	}

	return durable.Remove(restoringFile)
}

// moveAuditFileAside makes room for a new copy of the audit log, because the restored log does not continue the old copy.
func (r *restoration) moveAuditFileAside(ctx context.Context) error {
	account, err := r.ensurePlaneAccount(ctx)
	if err != nil {
		return err
	}

	options, err := readPlaneOptions(ctx, account)
	sink := options.get("audit-sink")
	if err != nil || !filepath.IsAbs(sink) {
		return err
	}

	if sink != options.configValue("audit-sink") { // only root writes the unit
		if err := makePrivateDirFor(account, filepath.Dir(sink)); err != nil {
			return err
		}
	}

	if info, err := os.Lstat(sink); err != nil || !info.Mode().IsRegular() {
		_, err := commandOutput(commandAs(ctx, account, "mkdir", "-p", filepath.Dir(sink)))
		if err != nil && filepath.Dir(sink) != filepath.Dir(auditFile) { // systemd creates the usual directory
			r.ReportStep("audit", "create the parent directory of %s for the plane's account", sink)
		}
		return nil
	}

	aside := restore.NextNumberedPath(sink + ".before-restore")
	if _, err := commandOutput(commandAs(ctx, account, "mv", sink, aside)); err != nil {
		return err
	}

	r.ReportStep("audit", "the audit file from before this restore was moved to %s; use it for --replay-audit", aside)
	return nil
}
