package depot

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// maxParallelPieces is how many objects of an archive travel at the same time, to save round trips.
const maxParallelPieces = 4

// ShelfArchive describes an archive on a Shelf. Its objects are those of UploadOrderFiles. Only the index is missing, because the
// URLs in it end with a reservation. A description opens the archive, so it is a secret.
type ShelfArchive struct {
	wire.OrderFiles
	Prefix     string   `json:"prefix"` // the name of each object on the shelf is this prefix and its number
	ObjectMACs []string `json:"macs"`
	// StoredBytes is the size of the objects. It is 0 if a program up to 4327fdef has stored them.
	StoredBytes int64 `json:"stored_bytes,omitempty"`
}

// Format implements fmt.Formatter, so that the key cannot be printed by mistake.
func (ShelfArchive) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[files]") }

func (a *ShelfArchive) objectName(number int) string { return fmt.Sprint(a.Prefix, number) }

// UploadArchive uploads an archive to a shelf. After an error, the result names the objects that may have arrived.
func UploadArchive(ctx context.Context, shelf Shelf, reservation Reservation, prefix string, archive io.Reader) (*ShelfArchive, error) {
	key, err := NewAgeKey()
	if err != nil {
		return new(ShelfArchive), err
	}

	k := &ShelfArchive{SlotSecret: rand.Text(), DecryptionKey: key.Secret().Reveal(), Prefix: prefix}
	readers := MarkAcceptsCompression([]string{key.PublicKey()})  // every program that knows releases can decompress
	put := func(_ context.Context, o Object, data []byte) error { // a cancelled upload could arrive after the caller's cleanup
		return shelf.Put(ctx, reservation, k.objectName(o.SequenceNumber), data, time.Time{})
	}
	k.ObjectMACs, k.StoredBytes, err = sendPieces(ctx, reservation, archive, &k.OrderFiles, readers, maxParallelPieces, put)
	return k, err
}

// UploadIndex uploads an index with URLs to the archive and its patches, and returns what an order must say about it.
func (a *ShelfArchive) UploadIndex(ctx context.Context, shelf Shelf, reservation Reservation, route Route, patches []*ShelfPatch) (*wire.OrderFiles, error) {
	key, err := ParseAgeKey(secret.FromString(a.DecryptionKey))
	if err != nil {
		return nil, err
	}

	offer, err := a.newOffer(shelf, reservation)
	if err != nil {
		return nil, err
	}

	last := offer
	for _, patch := range patches {
		if last.NextPatch, err = patch.newOffer(shelf, reservation); err != nil {
			return nil, err
		}
		last = last.NextPatch
		last.BaseSHA256 = patch.BaseSHA256
	}

	return uploadNewIndex(ctx, reservation, route, a.OrderFiles, key, offer.encodeIndex())
}

func (a *ShelfArchive) newOffer(shelf Shelf, reservation Reservation) (*ArchiveOffer, error) {
	var lines strings.Builder
	for number, mac := range a.ObjectMACs {
		objectURL, err := shelf.ObjectURL(reservation, a.objectName(number))
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(&lines, "%s %s\n", mac, objectURL)
	}
	return &ArchiveOffer{Files: a.OrderFiles, ObjectLines: lines.String()}, nil
}

// Open returns the archive. The reader verifies each object, and at the end the digest that machines trust for a patch.
func (a *ShelfArchive) Open(ctx context.Context, shelf Shelf) io.Reader {
	return &pieceReader{archive: a, archiveHash: sha256.New(), fetch: func(number int) ([]byte, error) {
		key, err := ParseAgeKey(secret.FromString(a.DecryptionKey))
		if err != nil {
			return nil, err
		}

		data, err := shelf.Get(ctx, a.objectName(number))
		if err != nil {
			return nil, err
		}
		if trailingMACHex(data) != a.ObjectMACs[number] {
			return nil, ErrWrongFiles
		}

		piece, _, err := Object{filesSlot(&a.OrderFiles), StreamFiles, number}.Open(key, data)
		return piece, err
	}}
}

type pieceReader struct {
	archive     *ShelfArchive
	fetch       func(number int) ([]byte, error)
	nextPiece   int
	unread      bytes.Buffer
	archiveHash hash.Hash
}

func (r *pieceReader) Read(p []byte) (int, error) {
	for r.unread.Len() == 0 && r.nextPiece < len(r.archive.ObjectMACs) {
		if err := r.fetchNextPieces(); err != nil {
			return 0, err
		}
	}
	if r.nextPiece == len(r.archive.ObjectMACs) && hex.EncodeToString(r.archiveHash.Sum(nil)) != r.archive.ArchiveSHA256 {
		return 0, ErrWrongFiles
	}
	return r.unread.Read(p)
}

func (r *pieceReader) fetchNextPieces() error {
	pieces := make([][]byte, min(maxParallelPieces, len(r.archive.ObjectMACs)-r.nextPiece))
	var downloads errgroup.Group
	for i := range pieces {
		downloads.Go(func() (err error) {
			pieces[i], err = r.fetch(r.nextPiece + i)
			return err
		})
	}

	if err := downloads.Wait(); err != nil {
		return err
	}

	for _, piece := range pieces {
		r.unread.Write(piece)
		r.archiveHash.Write(piece)
	}

	r.nextPiece += len(pieces)
	return nil
}
