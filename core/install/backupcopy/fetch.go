package backupcopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"filippo.io/age"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/protocol/recoverykey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/text/printable"
)

const (
	// fetchTimeout limits one call of Fetch. The next one resumes.
	fetchTimeout = 12 * time.Hour
	// newBackupTimeout is how long Fetch waits for the backup that a server makes after a rotation.
	newBackupTimeout = 10 * time.Minute
	// replicaAttempts is how many connections Fetch tries, because only one server behind a load balancer has the backups.
	replicaAttempts = 10
	minFreeBytes    = 64 << 20
	maxVersionBytes = 100
)

// Server is the part of a plane's client that Fetch needs.
type Server interface {
	LatestBackup(ctx context.Context) (wire.BackupPiece, error)
	BackupPiece(ctx context.Context, version string, offset int64) (wire.BackupPiece, error)
	// Close closes the idle connections.
	Close()
}

// Options are the options of Fetch.
type Options struct {
	// Automatic means that nobody has asked for this copy. Fetch then leaves the work to a download that is already running, and
	// does not retry an unusable backup.
	Automatic bool
	// PredatesRotation reports whether this workstation knows that the plane has left a URL or root.
	PredatesRotation func(url, pin string) bool
	// Notef says what Fetch is waiting for.
	Notef func(format string, args ...any)
}

// The errors of a backup that must not replace a good copy.
var (
	errDamaged  = errors.New("it is damaged")
	errOtherKey = errors.New("it is encrypted for another recovery key")
)

var errNoSpace = errors.New("not enough free space; twice that size is required")

var errBackupGone = fault.New(fault.NotFound, wire.CodeNotFound, "the server removed the backup during its download").
	WithHint("run the command again")

// Fetch brings the directory up to date with the server's latest backup, and returns that copy.
func (d Dir) Fetch(ctx context.Context, server Server, opts Options) (Copy, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	lock, err := d.lock(ctx, opts)
	if err != nil {
		return Copy{}, err
	}
	defer lock.Close()

	wanted, err := awaitLatest(ctx, server, opts)
	if err != nil {
		return Copy{}, err
	}

	// An earlier backup is finished first, or a slow link would start over every night. After a rotation, it is of no use.
	begun := d.readState().Partial
	begunFromSamePlane := begun != nil && begun.PlaneURL == wanted.PlaneURL && begun.CAPin == wanted.CAPin
	if begunFromSamePlane && begun.Version != wanted.Version {
		if err := d.fetchOne(ctx, server, *begun, opts); err != nil && d.IsIncomplete() {
			return Copy{}, err
		}
	}

	if opts.Automatic && d.readState().RejectedVersion == wanted.Version {
		return Copy{}, errDamaged
	}
	if err := d.fetchOne(ctx, server, wanted, opts); err != nil {
		return Copy{}, err
	}

	latest, _ := d.latest()
	return latest, nil
}

func (d Dir) lock(ctx context.Context, opts Options) (*os.File, error) {
	lock, err := d.openLock()
	if err != nil {
		return nil, err
	}

	err = filelock.TryLock(lock)
	if errors.Is(err, filelock.ErrHeld) && !opts.Automatic {
		opts.Notef("waiting for the download that is already running")
		err = filelock.WaitLock(ctx, lock, fetchTimeout, 200*time.Millisecond)
	}
	if err != nil {
		lock.Close()
		return nil, fmt.Errorf("cannot lock %s: %w", lock.Name(), err)
	}
	return lock, nil
}

// CheckAvailable returns the error of Fetch if the server has no backup, or refuses this user.
func CheckAvailable(ctx context.Context, server Server, opts Options) error {
	_, err := awaitLatest(ctx, server, opts)
	return err
}

// awaitLatest describes the server's latest backup. If that predates a rotation, it first waits for the next one.
func awaitLatest(ctx context.Context, server Server, opts Options) (wire.BackupFile, error) {
	delays := backoff.Delays{First: 200 * time.Millisecond, Limit: 5 * time.Second}
	deadline := time.Now().Add(newBackupTimeout)
	for isFirst := true; ; isFirst = false {
		answer, err := askReplicas(server, func() (wire.BackupPiece, error) { return server.LatestBackup(ctx) })
		switch {
		case err != nil:
			return wire.BackupFile{}, err
		case answer.Latest == nil:
			return wire.BackupFile{}, fault.New(fault.NotFound, wire.CodeNotFound, "the server has no backup").
				WithHint("to make one, run on the server: sudo planed setup")
		case answer.Latest.Bytes <= 0 || answer.Latest.Version == "" || len(answer.Latest.Version) > maxVersionBytes:
			return wire.BackupFile{}, errors.New("the server's description of its backup is invalid")
		case !answer.BeforeRotation || time.Now().After(deadline):
			return *answer.Latest, nil
		case isFirst:
			opts.Notef("waiting for the server to back up its new URL or root")
		}

		if err := delays.Wait(ctx); err != nil {
			return wire.BackupFile{}, err
		}
	}
}

// askReplicas repeats a request on new connections while its answer is empty.
func askReplicas(server Server, ask func() (wire.BackupPiece, error)) (answer wire.BackupPiece, err error) {
	for range replicaAttempts {
		if answer, err = ask(); err != nil || answer.Latest != nil || len(answer.Data) > 0 {
			break
		}
		server.Close()
	}
	return answer, err
}

// fetchOne makes a backup the newest copy. If it fails, the state has a partial download only if that can be resumed.
func (d Dir) fetchOne(ctx context.Context, server Server, source wire.BackupFile, opts Options) error {
	s := d.readState()
	if latest, ok := d.latest(); ok && latest.source.Version == source.Version {
		if *s.Latest == source && s.Partial == nil {
			return nil
		}
		return d.discardPartial(state{Latest: &source, FirstUsable: s.FirstUsable})
	}

	isResumed := s.Partial != nil && s.Partial.Version == source.Version
	if !isResumed {
		s.Partial = &source
		if err := d.discardPartial(s); err != nil {
			return err
		}
	}

	err := d.downloadAndVerify(ctx, server, source)
	if errors.Is(err, errDamaged) || errors.Is(err, errOtherKey) || errors.Is(err, errBackupGone) || errors.Is(err, errNoSpace) {
		s.Partial = nil
		if errors.Is(err, errDamaged) && !isResumed { // otherwise a crash here may have damaged it
			s.RejectedVersion = source.Version
		}
		if err := d.discardPartial(s); err != nil {
			return err
		}
		return d.explainRejection(err)
	}
	if err != nil {
		return err
	}

	return d.replaceLatest(source, opts.PredatesRotation, time.Now())
}

// discardPartial writes the next state only once the file is gone. Otherwise another backup's bytes would be resumed.
func (d Dir) discardPartial(next state) error {
	if err := durable.Remove(d.path(partialFile)); err != nil {
		return err
	}
	return d.writeState(next)
}

func (d Dir) explainRejection(err error) error {
	const format = "did not keep the server's backup: %w"
	switch {
	case errors.Is(err, errOtherKey):
		return fault.New(fault.Refused, planehost.CodeOtherKey, format, err).
			WithHint("if you replaced that key, save the new one as fleet-recovery.key in %s, but rename the old one first: it opens the earlier copies\n"+
				"otherwise the server may be compromised", d)
	case errors.Is(err, errDamaged):
		return fault.New(fault.Refused, "backup_unusable", format, err).WithHint("to make a new one, run on the server: sudo planed backup --server")
	}
	return err
}

func (d Dir) downloadAndVerify(ctx context.Context, server Server, source wire.BackupFile) error {
	file, err := os.OpenFile(d.path(partialFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()

	offset, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if disk, _ := diskspace.Of(string(d)); disk.TotalBytes > 0 && disk.FreeBytes-(source.Bytes-offset) < max(source.Bytes, minFreeBytes) {
		return fmt.Errorf("cannot copy a backup of %s to %s: %w", printable.Size(source.Bytes), d, errNoSpace)
	}

	for offset < source.Bytes {
		piece, err := askReplicas(server, func() (wire.BackupPiece, error) { return server.BackupPiece(ctx, source.Version, offset) })
		switch {
		case err != nil:
			return err
		case len(piece.Data) == 0:
			return errBackupGone
		case int64(len(piece.Data)) > source.Bytes-offset:
			return errDamaged
		case offset == 0: // a wrong key shows at once, which saves the download
			if _, err := d.decrypt(bytes.NewReader(piece.Data)); err != nil {
				return err
			}
		}

		if _, err := file.Write(piece.Data); err != nil {
			return err
		}
		offset += int64(len(piece.Data))
	}

	content, err := d.decrypt(io.NewSectionReader(file, 0, offset))
	if err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, content); err != nil {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	return file.Sync()
}

// decrypt returns a backup's content. If the user has removed the recovery key, it checks only the header, and returns no content.
func (d Dir) decrypt(backup io.Reader) (io.Reader, error) {
	key, err := planehost.ReadRecoveryKey(string(d))
	hasKey := !errors.Is(err, fs.ErrNotExist)
	if !hasKey {
		key, err = recoverykey.New("")
	}
	if err != nil {
		return nil, err
	}
	identity, err := age.ParseX25519Identity(key.Private.Reveal())
	if err != nil {
		return nil, recoverykey.ErrInvalid
	}

	content, err := age.Decrypt(backup, identity)
	_, isForOtherKey := errors.AsType[*age.NoIdentityMatchError](err)
	switch {
	case isForOtherKey && hasKey:
		return nil, errOtherKey
	case isForOtherKey:
		return bytes.NewReader(nil), nil
	case err != nil:
		return nil, errDamaged // age's error would quote the file
	}
	return content, nil
}
