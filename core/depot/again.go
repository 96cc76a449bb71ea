package depot

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// OfferAgain returns what an order in a new reservation must say about the files that SendFiles has uploaded, or ErrMissing. It
// uploads at most an index, because the URLs of a bucket end with their reservation.
func OfferAgain(ctx context.Context, storage Storage, reservation Reservation, route Route, files wire.OrderFiles) (*wire.OrderFiles, error) {
	key, err := ParseKey(secret.FromString(files.Key))
	if err != nil {
		return nil, err
	}

	slot := filesSlot(&files)
	first := Object{slot, Index, 0}
	data, err := storage.Get(ctx, first)
	if err != nil {
		return nil, err
	}
	if sha256Hex(data) != files.IndexSHA256 {
		return nil, ErrWrongFiles
	}

	if objectURL, err := reservation.ObjectURL(first); err != nil || objectURL == files.Index {
		return &files, err
	}

	lines, _, err := first.Open(key, data)
	if err != nil {
		return nil, err
	}

	var index []byte
	for number, line := range slices.Collect(strings.Lines(string(lines))) {
		objectURL, err := reservation.ObjectURL(Object{slot, Files, number})
		if err != nil {
			return nil, err
		}
		mac, _, _ := strings.Cut(line, " ")
		index = fmt.Appendf(index, "%s %s\n", mac, objectURL)
	}

	return withIndex(ctx, reservation, route, files, key, index)
}

// withIndex uploads a further index of an archive, and returns the description with it.
func withIndex(ctx context.Context, reservation Reservation, route Route, files wire.OrderFiles, key *Key, index []byte) (*wire.OrderFiles, error) {
	data, err := Object{filesSlot(&files), Index, 0}.Seal([]string{key.Reader()}, index, true)
	if err != nil {
		return nil, err
	}

	files.IndexSHA256 = sha256Hex(data)
	object := Object{RandomSlot(), Index, 0} // an object never changes, so each index needs a slot of its own
	if files.Index, err = reservation.ObjectURL(object); err != nil {
		return nil, err
	}

	grant, err := reservation.Grant(object.Slot, Index)
	if err != nil {
		return nil, err
	}

	writer := writerIn(reservation, &grant, route)
	defer writer.Close()
	return &files, persist(ctx, userStallTimeout, func() error { return writer.Put(ctx, object, data) })
}
