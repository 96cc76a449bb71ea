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
	BatchID string `json:"batch"`
	// Submitter and AcceptedMachinesCount are set once the plane accepts orders that use the upload. The count is the
	// largest number accepted in one submission. The files are kept unless the plane shows at least that many orders.
	Submitter             string    `json:"submitter,omitempty"`
	AcceptedMachinesCount int       `json:"machines,omitempty"`
	DepotName             string    `json:"depot"` // see localstate.Depot.LocationID
	URLsValidUntil        time.Time `json:"until"` // when the URLs expire
	// Slot and DeleteToken form the depot.DeleteToken that is needed to delete the files. They are empty for an S3 bucket.
	Slot        string           `json:"slot,omitempty"`
	DeleteToken string           `json:"token,omitempty"`
	Files       *wire.OrderFiles `json:"files,omitempty"` // nil until the upload is complete

	recordFileName string // empty until the record is written
}

// Format implements fmt.Formatter, because the record contains secrets.
func (Upload) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[upload]") }

// saveUploadRecord writes the record. A second call for the same record replaces it.
func (s *Store) saveUploadRecord(u *Upload) error {
	if u.recordFileName == "" {
		u.recordFileName = uploadPrefix + rand.Text()
	}
	return s.dirs.Uploads.WriteJSON(u.recordFileName, u)
}

// deleteUploadRecord removes a record.
func (s *Store) deleteUploadRecord(u *Upload) error {
	if u.recordFileName == "" {
		return nil
	}
	return durable.Remove(s.dirs.Uploads.Path(u.recordFileName))
}

// Uploads returns the records of this workstation's uploads to a depot. It deletes expired records, and skips
// unreadable ones.
func (s *Store) Uploads(d *localstate.Depot) (list []*Upload) {
	for _, name := range s.dirs.Uploads.FileNames() {
		u := &Upload{recordFileName: name}
		switch {
		case !strings.HasPrefix(u.recordFileName, uploadPrefix) || durable.ReadJSON(s.dirs.Uploads.Path(u.recordFileName), u) != nil:
		case time.Now().After(u.URLsValidUntil):
			s.deleteUploadRecord(u) // the next call tries again
		case u.DepotName == d.LocationID():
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
