package depot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"filippo.io/age"
)

// Shelf is the part of a depot where a team keeps named objects that outlive reservations. Its methods are safe for concurrent
// use.
//
// The shelf adds no protection to the content: callers sign and seal it, and believe neither a name nor a listing.
// If the built-in depot keeps the team's directory, reading needs a Pass or a URL.
// Otherwise, everybody who knows the team's identity can list and read the shelf. Writing needs a reservation from a key that
// counts in the team's list or is in the depot's file of signers. A key without all rights deletes only what it has put.
// In a bucket, the credentials alone decide.
type Shelf interface {
	// List returns all objects whose names begin with the prefix, sorted by name.
	List(ctx context.Context, prefix string) ([]ShelfItem, error)
	// Get returns an object's bytes, or ErrObjectNotFound.
	Get(ctx context.Context, name string) ([]byte, error)
	// Put stores at most MaxObjectBytes bytes until a time, or until they are deleted if the time is zero. A name that exists
	// stays as it is, which is no error. A bucket keeps an expired object until the team's next Put with a time.
	Put(ctx context.Context, reservation Reservation, name string, data []byte, until time.Time) error
	// Delete removes an object. A missing name is no error.
	Delete(ctx context.Context, reservation Reservation, name string) error
	// ObjectURL is like Reservation.ObjectURL. The URL works at least until the reservation ends.
	ObjectURL(reservation Reservation, name string) (string, error)
}

// These begin the names of the records of batches, of the objects of releases, and of the builds of pinned plugins. The name of
// a release or plugin follows.
const (
	ShelfRecordsPrefix  = "batches/"
	ShelfReleasesPrefix = "releases/"
	ShelfPluginsPrefix  = "plugins/"
)

// ShelfItem describes an object on a shelf.
type ShelfItem struct {
	Name     string    `json:"name"`
	Size     int64     `json:"size"` // in bytes
	StoredAt time.Time `json:"at"`   // when it was put, by the depot's clock
}

const (
	// MaxShelfNameBytes is the maximum length of a name, in bytes.
	MaxShelfNameBytes = 512
	maxShelfElements  = 6
	// MaxShelfItems limits the result of Shelf.List, so that a depot cannot keep a listing going for ever.
	MaxShelfItems = 1 << 20
)

// ErrForeignReservation means that a shelf was given a reservation from another kind of depot.
var ErrForeignReservation = errors.New("the storage reservation belongs to another depot")

// ShelfID returns what stands for a team's identity in a depot: 64 hexadecimal digits.
func ShelfID(team string) string { return hmacHex(team, "shelf") }

// CheckShelfName returns an error unless the name is 1 to 6 elements of [a-z0-9._-], joined by slashes, none of which
// begins with a dot.
func CheckShelfName(name string) error {
	elements := strings.Split(name, "/")
	valid := len(name) <= MaxShelfNameBytes && len(elements) <= maxShelfElements
	for _, e := range elements {
		valid = valid && e != "" && e[0] != '.' && strings.Trim(e, "abcdefghijklmnopqrstuvwxyz0123456789._-") == ""
	}
	if !valid {
		return fmt.Errorf("%.80q is not a valid name for an object in the depot", name)
	}
	return nil
}

// CheckShelfObject returns an error unless Shelf.Put can store the data under the name.
func CheckShelfObject(name string, data []byte) error {
	if len(data) > MaxObjectBytes {
		return fmt.Errorf("%.80q is too large for the depot (limit 8 MiB)", name)
	}
	return CheckShelfName(name)
}

// AppendListingPage adds what a depot has listed to the earlier pages of a listing. It refuses a page that does not continue
// them.
func AppendListingPage(items, page []ShelfItem, prefix string) ([]ShelfItem, error) {
	for _, item := range page {
		inOrder := len(items) == 0 || items[len(items)-1].Name < item.Name
		if !inOrder || !strings.HasPrefix(item.Name, prefix) || CheckShelfName(item.Name) != nil || len(items) == MaxShelfItems {
			return nil, ErrBadListing
		}
		items = append(items, item)
	}
	return items, nil
}

// ErrBadListing means that a depot's answer is not the listing that was asked for.
var ErrBadListing = errors.New("the depot returned an invalid object listing")

// Seal encrypts data for the readers, which are public age keys. It does not say who has sealed them.
func Seal(readers []string, data []byte) ([]byte, error) {
	readers, _ = stripCompressionMark(readers)
	recipients, err := recipientsOf(readers)
	if err != nil {
		return nil, err
	}

	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, recipients...)
	if err == nil {
		_, err = w.Write(data)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot encrypt for the depot: %w", err)
	}

	return sealed.Bytes(), nil
}

// ErrCorruptSeal means that bytes are not what Seal has returned.
var ErrCorruptSeal = errors.New("the depot returned a corrupt object")

// Open decrypts the result of Seal. Its errors are ErrNotRecipient and ErrCorruptSeal.
func (k *AgeKey) Open(sealed []byte) ([]byte, error) {
	r, err := age.Decrypt(bytes.NewReader(sealed), k)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return nil, ErrNotRecipient
	}
	if err != nil {
		return nil, ErrCorruptSeal
	}

	data, err := io.ReadAll(r)
	if err != nil {
		return nil, ErrCorruptSeal
	}

	return data, nil
}
