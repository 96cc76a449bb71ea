package bolt

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// ErrInUse is the error for a file that another process has open. Callers append the path to the message.
var ErrInUse = errors.New("another process is using")

// openFile opens the file with bbolt and translates bbolt's errors into user-facing ones.
func openFile(path string, readOnly bool) (*bbolt.DB, error) {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second, FreelistType: bbolt.FreelistMapType, ReadOnly: readOnly})
	switch {
	case err == nil:
		return db, nil
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, fmt.Errorf("cannot open the store: %w %s", ErrInUse, path)
	case errors.Is(err, bolterrors.ErrVersionMismatch):
		return nil, &store.NewerFormatError{Path: path, Found: formatPruned + 1, Max: formatPruned}
	case !readOnly || errors.As(err, new(syscall.Errno)):
		return nil, fmt.Errorf("cannot open the store: %w", err)
	}

	return nil, &store.DamagedError{Path: path, Problem: fmt.Sprintf("its header is unreadable (%s)", err)}
}

// validateClosedFile validates a file that no process has open for writing. It reports damage as a *store.DamagedError.
func (c *pageCheck) validateClosedFile(path string) error {
	if st, err := os.Stat(path); err == nil && st.Size() == 0 { // bbolt would treat an empty file as a new store
		return &store.DamagedError{Path: path, Problem: "it is empty"}
	}
	db, err := openFile(path, true) // bbolt locks the file, and reads only the meta pages
	if err != nil {
		return err
	}
	defer db.Close()
	return c.validateOpenDB(db)
}

// validateOpenDB validates the file of an open database. It reports damage as a *store.DamagedError.
func (c *pageCheck) validateOpenDB(db *bbolt.DB) error {
	f, err := os.Open(db.Path())
	if err != nil {
		return err
	}
	defer f.Close()

	st, err := f.Stat()
	if err != nil {
		return err
	}

	c.file, c.size, c.pageSize = f, uint64(st.Size()), uint64(db.Info().PageSize)
	c.run()
	if c.problem != "" {
		return &store.DamagedError{Path: db.Path(), Problem: c.problem}
	}

	return nil
}

// SalvageAuditLog finds the newest audit entries of a damaged file that form a valid chain, and writes them
// to w, one per line. It does not change the file.
func SalvageAuditLog(path string, w io.Writer) (store.SalvageableAudit, error) {
	var r store.SalvageableAudit
	err := walkAuditChains(path, &r, func([]byte) {})
	if err != nil || r.FirstEntry == 0 {
		return r, err
	}

	out := bufio.NewWriter(w) // Flush reports any write error
	var at store.SalvageableAudit
	err = walkAuditChains(path, &at, func(entry []byte) {
		if at.FirstEntry == r.FirstEntry {
			out.Write(entry)
			out.WriteByte('\n')
		}
	})

	return r, errors.Join(err, out.Flush())
}

// walkAuditChains calls f for each audit entry that has a valid hash. Before each call, it updates r to describe the unbroken
// hash chain that ends with that entry.
func walkAuditChains(path string, r *store.SalvageableAudit, f func(entry []byte)) error {
	var head wire.AuditHead
	s := pageCheck{
		onUnreadable: func(bucket string) { r.MayBeTruncated = r.MayBeTruncated || bucket == string(bucketAudit) },
		onRecord: func(bucket string, _, value []byte) {
			if bucket != string(bucketAudit) {
				return
			}

			e, err := kvstore.DecodeAuditEntry(value)
			before := wire.AuditHead{Seq: e.Seq - 1, Hash: e.PrevHash}
			if err == nil {
				_, err = audit.VerifyNext(before, e)
			}

			if r.MayBeTruncated = err != nil; r.MayBeTruncated {
				return
			}
			if r.FirstEntry == 0 || before != head {
				r.FirstEntry = e.Seq
			}

			r.LastEntry, head = e.Seq, audit.HeadAt(e)
			f(value)
		},
	}

	if err := s.validateClosedFile(path); err != nil && !errors.As(err, new(*store.DamagedError)) {
		return err
	}

	r.MayBeTruncated = r.MayBeTruncated || s.metaPageUnreadable
	return nil
}
