package depot

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// KeptFiles describes an archive on a Shelf. Its objects are those of SendFiles. Only the index is missing, because the
// URLs in it end with a room. A description opens the archive, so it is a secret.
type KeptFiles struct {
	wire.OrderFiles
	Prefix string   `json:"prefix"` // the name of each object on the shelf is this prefix and its number
	MACs   []string `json:"macs"`
}

// Format implements fmt.Formatter, so that the key cannot be printed by mistake.
func (KeptFiles) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[files]") }

func (k *KeptFiles) name(number int) string { return fmt.Sprint(k.Prefix, number) }

// KeepFiles uploads an archive to a shelf.
func KeepFiles(ctx context.Context, shelf Shelf, room Reservation, prefix string, archive io.Reader) (*KeptFiles, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	k := &KeptFiles{OrderFiles: wire.OrderFiles{Secret: rand.Text(), Key: key.Secret().Reveal()}, Prefix: prefix}
	slot := filesSlot(&k.OrderFiles)
	err = inPieces(archive, &k.OrderFiles, func(number int, piece []byte, last bool) error {
		data, err := Object{slot, Files, number}.Seal([]string{key.Reader()}, piece, last)
		if err != nil {
			return err
		}
		k.MACs = append(k.MACs, macHex(data))
		return shelf.Put(ctx, room, k.name(number), data, time.Time{})
	})
	return k, err
}

// Offer uploads an index with URLs to the archive, and returns what an order must say about it.
func (k *KeptFiles) Offer(ctx context.Context, shelf Shelf, room Reservation, route Route) (*wire.OrderFiles, error) {
	key, err := ParseKey(secret.Of(k.Key))
	if err != nil {
		return nil, err
	}
	var index []byte
	for number, mac := range k.MACs {
		objectURL, err := shelf.ObjectURL(room, k.name(number))
		if err != nil {
			return nil, err
		}
		index = fmt.Appendf(index, "%s %s\n", mac, objectURL)
	}
	return withIndex(ctx, room, route, k.OrderFiles, key, index)
}

// Open returns the archive. The reader fetches and verifies one object at a time.
func (k *KeptFiles) Open(ctx context.Context, shelf Shelf) io.Reader {
	return &pieceReader{count: len(k.MACs), fetch: func(number int) ([]byte, error) {
		key, err := ParseKey(secret.Of(k.Key))
		if err != nil {
			return nil, err
		}
		data, err := shelf.Get(ctx, k.name(number))
		if err != nil {
			return nil, err
		}
		if macHex(data) != k.MACs[number] {
			return nil, ErrWrongFiles
		}
		piece, _, err := Object{filesSlot(&k.OrderFiles), Files, number}.Open(key, data)
		return piece, err
	}}
}

type pieceReader struct {
	fetch       func(number int) ([]byte, error)
	next, count int
	rest        []byte
}

func (r *pieceReader) Read(p []byte) (n int, err error) {
	for len(r.rest) == 0 {
		if r.next == r.count {
			return 0, io.EOF
		}
		if r.rest, err = r.fetch(r.next); err != nil {
			return 0, err
		}
		r.next++
	}
	n = copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
