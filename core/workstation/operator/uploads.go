package operator

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/system/durable"
)

const (
	uploadsDir   = "uploads"
	uploadPrefix = "upload."
)

// Upload is the local record of the files that this computer has put into a depot for a batch.
type Upload struct {
	Batch string `json:"batch"`
	// Submitter and Machines are set once the plane has accepted orders. Machines is the most that it has accepted at once.
	Submitter string    `json:"submitter,omitempty"`
	Machines  int       `json:"machines,omitempty"`
	Depot     string    `json:"depot"` // see Depot.Name
	Until     time.Time `json:"until"` // when the links end
	// Slot and Token are a depot.Receipt. They are empty for a bucket.
	Slot  string           `json:"slot,omitempty"`
	Token string           `json:"token,omitempty"`
	Files *wire.OrderFiles `json:"files,omitempty"` // nil until the upload is complete

	file string // empty until the record is kept
}

// Format implements fmt.Formatter, because the record contains secrets.
func (Upload) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[upload]") }

// KeepUpload writes the record. A second call for the same record replaces it.
func (p *Plane) KeepUpload(u *Upload) error {
	dir, err := p.subdir(uploadsDir)
	if err != nil {
		return err
	}
	if u.file == "" {
		u.file = uploadPrefix + rand.Text()
	}
	return writeJSON(filepath.Join(dir, u.file), u)
}

// DropUpload removes a record.
func (p *Plane) DropUpload(u *Upload) error {
	if u.file == "" {
		return nil
	}
	return durable.Remove(p.file(uploadsDir, u.file))
}

// Uploads returns the records of the files in a depot. It removes the records that have expired, and skips those that
// it cannot read.
func (p *Plane) Uploads(d *Depot) (list []*Upload) {
	entries, _ := os.ReadDir(p.file(uploadsDir)) // the directory exists only after the first upload
	for _, e := range entries {
		u := &Upload{file: e.Name()}
		switch {
		case !strings.HasPrefix(u.file, uploadPrefix) || durable.ReadJSON(p.file(uploadsDir, u.file), u) != nil:
		case time.Now().After(u.Until):
			p.DropUpload(u) // the next call tries again
		case u.Depot == d.Name():
			list = append(list, u)
		}
	}
	return list
}

// UseUploads keeps other commands from freeing files, until the caller's orders are at the plane.
func (p *Plane) UseUploads(ctx context.Context) (unlock func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	pauses := backoff.Pauses{First: 20 * time.Millisecond, Limit: time.Second}
	for {
		unlock, err := p.lockUploads(syscall.LOCK_SH)
		if !errors.Is(err, syscall.EWOULDBLOCK) || pauses.Wait(ctx) != nil {
			return unlock, err
		}
	}
}

// OwnUploads lets the caller free files. It fails at once while another command uses or frees them.
func (p *Plane) OwnUploads() (unlock func(), err error) { return p.lockUploads(syscall.LOCK_EX) }

func (p *Plane) lockUploads(how int) (unlock func(), err error) {
	dir, err := p.subdir(uploadsDir)
	if err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(lock.Fd()), how|syscall.LOCK_NB); err != nil {
		lock.Close()
		return nil, fmt.Errorf("cannot lock %s: %w", lock.Name(), err)
	}
	return func() { lock.Close() }, nil
}
