package bolt

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/clockjump"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/index"
	"fleet.example/fleet/planed/store/kvstore"
)

// format is the version of the file format that this package writes. It must be raised for every new field that
// an older planed would lose or ignore. Format 2 added locked persons, 3 the rotation of material and mutual
// TLS, and 4 signed material. Open upgrades files in any older format.
const format = 4

// formatPruned is the format version of a file from which audit entries were removed.
const formatPruned = 5

var (
	bucketMeta       = []byte("meta")
	bucketMachine    = []byte("machine")   // ID → record
	bucketSeen       = []byte("seen")      // page number → times of last check-ins
	bucketAudit      = []byte("audit")     // sequence number → wire.AuditEntry
	bucketEnrollment = []byte("enrolment") // digest of the code → request for approval
	bucketUses       = []byte("uses")      // material kind + page number or API path → uses of the retiring version

	bucketInstallation = []byte(kvstore.Installations)
	bucketPerson       = []byte(kvstore.Persons)
	bucketSession      = []byte(kvstore.Sessions)
	bucketInvitation   = []byte(kvstore.Invitations)
	bucketToken        = []byte(kvstore.Tokens)
	bucketEnrolled     = []byte(kvstore.Approvals)

	buckets = appendTableNames(bucketMeta, bucketMachine, bucketSeen, bucketAudit, bucketEnrollment, bucketUses)

	metaFormat = []byte("format")
	metaAlive  = []byte("alive") // when the plane was last known to be running
)

// Options are the options of Open. The zero value is suitable for planed serve.
type Options struct {
	Create bool // create the file if it does not exist
	// Offline opens the store for maintenance while the plane is stopped. The store then does not update the time
	// when the plane was last running. Otherwise, the next start would not see the downtime as an outage, and would
	// report the machines as absent because they sent no check-ins during it.
	Offline       bool
	FlushInterval time.Duration // 0 means 5 s
	// TombstoneTTL is how long a tombstone is kept after its credential was last
	// presented; 0 means 400 days.
	TombstoneTTL time.Duration
	// ClockJumpGuard says when records may be deleted for their age. nil means always.
	ClockJumpGuard *clockjump.Guard
	Now            func() time.Time // nil means time.Now; several goroutines call it
	// AllowBackup lets Open accept a backup file. A restore sets this option.
	AllowBackup bool
	// AllowFenced lets Open accept a file that it would otherwise refuse with ErrFenced. planed migrate sets this
	// option.
	AllowFenced bool
	// SkipLoadingMachines skips loading the machines into memory, so that a store of any size can be verified, copied or
	// restored. Requests from machines and the store.Lists methods then behave as if the store were empty.
	SkipLoadingMachines bool
	// ExportReservePath makes the store keep disk space for removals (see reserve.go). It names the file that holds the space for
	// an export of the audit log.
	ExportReservePath string
}

// Store is a store.Store in one bbolt file.
type Store struct {
	*kvstore.Core
	path   string
	opts   Options
	db     *bbolt.DB
	epochs struct {
		sync.Mutex
		current           machine.Epoch
		updatedAt         time.Time // when the epoch was last updated
		updatedAtRealTime time.Time // the same moment on the real clock; zero unless detectProcessPauses runs
	}
	shards          [numShards]shard
	listIndex       index.Index
	auditTimes      *auditTimeIndex
	enrollments     enrollmentQueue
	orders          orderCache
	retiringUses    [3]retiringUseTracker // one per kind of material, indexed like kvstore.MaterialKinds
	rotationReports replicaReports

	// Only the writer goroutine uses these fields.
	auditHead    wire.AuditHead
	nextRowSlot  uint32
	freeRowSlots []uint32
	reserve      *diskReserve

	// checkInPages is copy-on-write: only the writer replaces it, and check-ins read it
	// without a lock.
	checkInPages atomic.Pointer[[]*checkInPage]

	queueMu     sync.RWMutex // read-locked to send on queue, locked to close it
	queueClosed bool
	writeQueue  chan *op
	writerDone  chan struct{} // closed when the writer has ended
	stopFlusher context.CancelFunc
	// stopping is set during shutdown. It makes the final flush save the shutdown time even if nothing else
	// changed.
	stopping      atomic.Bool
	sharedRecords sharedRecords
	flusherDone   chan struct{} // closed when the flusher has ended

	auditMu      sync.Mutex
	auditChanged chan struct{}

	machineCount, tombstoneCount atomic.Int64
	auditEntries, auditBytes     atomic.Int64 // number of audit entries, and their total size in bytes
	status                       struct {
		sync.Mutex
		writeError   string
		reserveError string // why ordinary changes are refused
		lastFlush    time.Time
	}
}

var _ store.Backup = (*Store)(nil)

// Open opens the store and starts its writer. Only one process at a time can open a
// store.
func Open(path string, opts Options) (*Store, error) {
	if opts.FlushInterval == 0 {
		opts.FlushInterval = 5 * time.Second
	}
	if opts.TombstoneTTL == 0 {
		opts.TombstoneTTL = kvstore.TombstoneTTL
	}
	if opts.Now == nil {
		opts.Now = time.Now
	}

	s := &Store{path: path, opts: opts, auditTimes: new(auditTimeIndex), auditHead: audit.Genesis,
		writeQueue: make(chan *op, maxQueuedOps), writerDone: make(chan struct{}), flusherDone: make(chan struct{}),
		auditChanged: make(chan struct{})}
	s.Core = kvstore.New(backend{s})
	for i := range s.shards {
		s.shards[i].positionByKey = map[machineKey]uint32{}
	}

	rows := &loader{store: s, usedSlots: slotSet{}}
	st, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && opts.Create:
	case err != nil:
		return nil, fmt.Errorf("cannot open the store: %w", err)
	case !st.Mode().IsRegular():
		return nil, fmt.Errorf("cannot open the store: %s is not a regular file", path)
	case st.Size() > 0 || !opts.Create:
		if err := rows.validateAndLoad(); err != nil {
			return nil, err
		}
	}

	db, err := openFile(path, false)
	if opts.Offline && errors.Is(err, syscall.EROFS) { // a backup must work on a disk that has turned read-only
		db, err = openFile(path, true)
	}
	if err != nil {
		return nil, err
	}

	s.db = db
	if err := db.View(rows.checkUnchanged); err != nil {
		db.Close()
		return nil, err
	}

	if err := s.checkAndUpgradeFormat(opts.Create); err != nil {
		db.Close()
		return nil, err
	}

	backupAt, err := s.BackupAt()
	if err != nil {
		db.Close()
		return nil, err
	}
	if !backupAt.IsZero() && !opts.AllowBackup {
		db.Close()
		return nil, &BackupFileError{path, backupAt}
	}

	if err := s.load(rows); err != nil {
		db.Close()
		return nil, &store.DamagedError{Path: path, Problem: err.Error()}
	}

	if opts.ExportReservePath != "" {
		if s.reserve, err = openDiskReserve(path, opts.ExportReservePath); err != nil {
			db.Close()
			return nil, err
		}
	}

	s.epochs.updatedAt = opts.Now()
	s.epochs.current.StoreOpenedAt = s.epochs.updatedAt.Round(0)
	ctx, stop := context.WithCancel(context.Background())
	s.stopFlusher = stop
	go s.writeLoop()
	if opts.Offline {
		close(s.flusherDone)
	} else {
		go s.flushLoop(ctx, opts.Now())
	}

	return s, nil
}

// checkAndUpgradeFormat checks the format, creates missing buckets and upgrades old files.
func (s *Store) checkAndUpgradeFormat(create bool) error {
	has, fenced := 0, false
	err := s.db.View(func(t *bbolt.Tx) error {
		if b := t.Bucket(bucketMeta); b != nil {
			if v := b.Get(metaFormat); len(v) == 4 {
				has = int(binary.BigEndian.Uint32(v))
			}
			if fenced = b.Get(metaFence) != nil; fenced {
				has %= formatFence
			}
		}
		return nil
	})

	switch {
	case err != nil:
		return err
	case fenced && !s.opts.AllowFenced && !s.opts.AllowBackup:
		return fmt.Errorf("cannot open %s: %w", s.path, ErrFenced)
	case has > formatPruned:
		return &store.NewerFormatError{Path: s.path, Found: has, Max: formatPruned}
	case has >= format && s.hasBuckets(buckets...):
		return nil
	case has > 0 && !s.hasBuckets(bucketMachine, bucketPerson, bucketAudit): // these buckets exist in every format version
		return &store.DamagedError{Path: s.path, Problem: "the table of machines, users or audit entries is missing"}
	case has >= format && s.db.IsReadOnly():
		return nil
	case has == 0 && !create:
		return fmt.Errorf("cannot open the store: %s is not the store of a plane", s.path)
	}

	err = s.db.Update(func(t *bbolt.Tx) error {
		for _, b := range buckets {
			if _, err := t.CreateBucketIfNotExists(b); err != nil {
				return err
			}
		}
		if has >= format { // leave the number as it is, because it may include formatFence
			return nil
		}
		return t.Bucket(bucketMeta).Put(metaFormat, binary.BigEndian.AppendUint32(nil, format))
	})

	return storageError(err)
}

func (s *Store) hasBuckets(names ...[]byte) (all bool) {
	s.db.View(func(t *bbolt.Tx) error {
		all = !slices.ContainsFunc(names, func(b []byte) bool { return t.Bucket(b) == nil })
		return nil
	})
	return all
}

// load builds the rest of the in-memory state from the file.
func (s *Store) load(rows *loader) (err error) {
	// An I/O error in the memory-mapped file causes a memory fault. Turn it into a recoverable panic.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch p := recover().(type) {
		case nil:
		case interface{ Addr() uintptr }:
			err = errors.New("the operating system cannot read part of the file")
		default:
			panic(p)
		}
	}()

	return s.db.View(func(t *bbolt.Tx) error {
		if v := t.Bucket(bucketMeta).Get(metaAlive); len(v) == 8 {
			s.epochs.current.DowntimeStartedAt = time.UnixMicro(int64(binary.BigEndian.Uint64(v))).UTC()
		}

		if _, v := t.Bucket(bucketAudit).Cursor().Last(); v != nil {
			e, err := kvstore.DecodeAuditEntry(v)
			if err != nil {
				return err
			}
			s.auditHead = audit.HeadAt(e)
			entries, size := loadAuditSize(t, e.Seq)
			s.auditEntries.Store(entries)
			s.auditBytes.Store(size)
		}

		if err := rows.loadTimesAndFreeSlots(t); err != nil {
			return err
		}
		if err := s.enrollments.load(t); err != nil {
			return err
		}

		s.initUseKeyPrefixes()
		for i := range s.retiringUses {
			if err := s.retiringUses[i].load(t); err != nil {
				return err
			}
		}

		if err := s.loadOrders(t); err != nil {
			return err
		}

		return kvstore.CheckAuthRecordsReadable(s.reader(t))
	})
}

func (s *Store) adjustMachineCounts(r *machine.Row, n int64) {
	if r.Deleted != nil {
		s.tombstoneCount.Add(n)
	} else {
		s.machineCount.Add(n)
	}
}

// allocateSlot returns an index for a new row.
func (t *tx) allocateSlot() (index uint32) {
	if n := len(t.freeSlots); n > 0 {
		index, t.freeSlots = t.freeSlots[n-1], t.freeSlots[:n-1:n-1]
		return index
	}
	index = t.nextSlot
	t.nextSlot++
	return index
}

// growCheckInPages extends s.checkInPages, which holds the last check-in times, to cover all row indexes below "next".
func (s *Store) growCheckInPages(next uint32) {
	pages := *s.checkInPages.Load()
	for uint32(len(pages))*timesPerPage < next {
		pages = append(pages[:len(pages):len(pages)], &checkInPage{})
	}
	s.checkInPages.Store(&pages)
}

// Epoch returns when the store was opened, and when the previous process was last known to be running.
func (s *Store) Epoch() machine.Epoch {
	s.epochs.Lock()
	defer s.epochs.Unlock()

	now := s.opts.Now()
	s.epochs.current = s.epochs.current.AfterClockJump(s.epochs.updatedAt, now)
	if !s.epochs.updatedAtRealTime.IsZero() {
		if time.Since(s.epochs.updatedAtRealTime) > s.processPauseThreshold() {
			s.epochs.current = machine.Epoch{StoreOpenedAt: now.Round(0), DowntimeStartedAt: s.epochs.updatedAt.Round(0)}
		}
		s.epochs.updatedAtRealTime = time.Now()
	}

	s.epochs.updatedAt = now
	return s.epochs.current
}

func (s *Store) flushLoop(ctx context.Context, opened time.Time) {
	defer close(s.flusherDone)
	var watcher sync.WaitGroup
	defer watcher.Wait()

	watcher.Go(func() { s.detectProcessPauses(ctx) })
	tick := time.NewTicker(s.opts.FlushInterval)
	defer tick.Stop()

	prune := time.NewTicker(time.Hour)
	defer prune.Stop()

	s.pruneExpired(ctx, opened)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			s.Flush(ctx) // ignore the error: Stats shows it, and the next tick writes the same pages again
		case <-prune.C:
			now := s.opts.Now()
			s.pruneExpired(ctx, now)
		}
	}
}

// processPauseThreshold returns how long the process must have stood still to count as paused. A stopped process, a frozen
// container and a paused virtual machine hear no check-ins, although both clocks can keep running.
func (s *Store) processPauseThreshold() time.Duration {
	return max(10*time.Second, 2*s.opts.FlushInterval)
}

// detectProcessPauses calls Epoch regularly until ctx ends, so that a gap between two calls shows a pause or a jump of the
// clock. It does nothing else, because a slow disk must not look like a pause.
func (s *Store) detectProcessPauses(ctx context.Context) {
	s.epochs.Lock()
	s.epochs.updatedAtRealTime = time.Now()
	s.epochs.Unlock()

	tick := time.NewTicker(s.processPauseThreshold() / 4)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			s.Epoch()
		}
	}
}

// aliveInterval is how often an idle plane records that it is still running.
const aliveInterval = 30 * time.Second

// Flush saves the last check-in times that are buffered in memory, and records that the plane is still running.
func (s *Store) Flush(ctx context.Context) error {
	if s.opts.Offline {
		return nil
	}
	return cmp.Or(s.flushBufferedState(ctx), s.FlushTokenUses(ctx))
}

func (s *Store) flushBufferedState(ctx context.Context) error {
	return s.submitWithTimeout(ctx, func(t *tx) error {
		now := s.opts.Now()
		idle := true
		for n, p := range *s.checkInPages.Load() {
			// Clear the dirty flag before reading the page, so that a concurrent check-in marks the page dirty
			// again.
			if !p.dirty.Swap(false) {
				continue
			}
			t.onRollback = append(t.onRollback, func() { p.dirty.Store(true) })
			idle = false
			t.put(bucketSeen, pageKey(n), p.encode())
		}

		for i := range s.retiringUses {
			some, err := s.retiringUses[i].flush(t)
			if err != nil {
				return err
			}
			idle = idle && !some
		}

		some, err := s.enrollments.flush(t)
		if err != nil {
			return err
		}

		idle = idle && !some
		s.status.Lock()
		recent := now.Sub(s.status.lastFlush) < aliveInterval
		s.status.Unlock()

		if idle && recent && !s.stopping.Load() {
			return nil
		}

		t.updateAfterCommit(&s.status, func() {
			s.status.lastFlush = now
		})
		return t.put(bucketMeta, metaAlive, binary.BigEndian.AppendUint64(nil, uint64(now.UnixMicro())))
	})
}

// Close flushes, ends the writer and closes the file.
func (s *Store) Close() error {
	s.queueMu.RLock()
	closing := s.queueClosed
	s.queueMu.RUnlock()

	if closing {
		return nil
	}

	s.stopping.Store(true)
	s.stopFlusher()
	<-s.flusherDone

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	flushErr := s.Flush(ctx)
	s.queueMu.Lock()
	if s.queueClosed {
		s.queueMu.Unlock()
		return nil
	}
	s.queueClosed = true
	close(s.writeQueue)
	s.queueMu.Unlock()

	<-s.writerDone
	s.reserve.close()
	return errors.Join(flushErr, s.db.Close())
}

func (s *Store) setWriteError(err error) {
	s.status.Lock()
	defer s.status.Unlock()
	s.status.writeError = ""
	if err != nil {
		s.status.writeError = err.Error()
	}
}
