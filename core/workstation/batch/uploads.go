package batch

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/localstate"
)

const uploadPrefix = "upload."

// Upload is the local record of the files that this workstation has put into a depot for a batch.
type Upload struct {
	Batch string `json:"batch"`
	// Submitter and Machines are set once the plane accepts orders that use the upload. Machines is the largest number
	// accepted in one submission. The files are kept unless the plane shows at least that many orders.
	Submitter string    `json:"submitter,omitempty"`
	Machines  int       `json:"machines,omitempty"`
	Depot     string    `json:"depot"` // see localstate.Depot.Name
	Until     time.Time `json:"until"` // when the URLs expire
	// Slot and Token form the depot.DeleteToken that is needed to delete the files. They are empty for an S3 bucket.
	Slot  string           `json:"slot,omitempty"`
	Token string           `json:"token,omitempty"`
	Files *wire.OrderFiles `json:"files,omitempty"` // nil until the upload is complete

	file string // empty until the record is written
}

// Format implements fmt.Formatter, because the record contains secrets.
func (Upload) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[upload]") }

// saveUpload writes the record. A second call for the same record replaces it.
func (s *Store) saveUpload(u *Upload) error {
	if u.file == "" {
		u.file = uploadPrefix + rand.Text()
	}
	return s.dirs.Uploads.WriteJSON(u.file, u)
}

// deleteUpload removes a record.
func (s *Store) deleteUpload(u *Upload) error {
	if u.file == "" {
		return nil
	}
	return durable.Remove(s.dirs.Uploads.Path(u.file))
}

// Uploads returns the records of this workstation's uploads to a depot. It deletes expired records, and skips
// unreadable ones.
func (s *Store) Uploads(d *localstate.Depot) (list []*Upload) {
	for _, name := range s.dirs.Uploads.Files() {
		u := &Upload{file: name}
		switch {
		case !strings.HasPrefix(u.file, uploadPrefix) || durable.ReadJSON(s.dirs.Uploads.Path(u.file), u) != nil:
		case time.Now().After(u.Until):
			s.deleteUpload(u) // the next call tries again
		case u.Depot == d.Name():
			list = append(list, u)
		}
	}
	return list
}

// lockUploadsShared takes a shared lock that stops other commands from deleting uploaded files. Hold it until the plane has
// the orders that refer to them.
func (s *Store) lockUploadsShared(ctx context.Context) (unlock func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	delays := backoff.Delays{First: 20 * time.Millisecond, Limit: time.Second}
	for {
		unlock, err := s.lockUploads(syscall.LOCK_SH)
		if !errors.Is(err, syscall.EWOULDBLOCK) || delays.Wait(ctx) != nil {
			return unlock, err
		}
	}
}

// lockUploadsExclusive takes the exclusive lock that is needed to delete uploaded files. It fails immediately if another command
// holds either lock.
func (s *Store) lockUploadsExclusive() (unlock func(), err error) {
	return s.lockUploads(syscall.LOCK_EX)
}

func (s *Store) lockUploads(how int) (unlock func(), err error) {
	if err := s.dirs.Uploads.Create(); err != nil {
		return nil, err
	}

	lock, err := os.OpenFile(s.dirs.Uploads.Path("lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	if err := syscall.Flock(int(lock.Fd()), how|syscall.LOCK_NB); err != nil {
		lock.Close()
		return nil, fmt.Errorf("cannot lock %s: %w", lock.Name(), err)
	}

	return func() { lock.Close() }, nil
}
