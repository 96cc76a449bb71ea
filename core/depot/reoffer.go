package depot

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// RenewOrderFileURLs returns what an order in a new reservation must say about the files that UploadOrderFiles has
// uploaded, or ErrObjectNotFound. It uploads at most an index, because the URLs of a bucket end with their reservation.
func RenewOrderFileURLs(ctx context.Context, storage Storage, reservation Reservation, route Route, files wire.OrderFiles) (*wire.OrderFiles, error) {
	key, err := ParseAgeKey(secret.FromString(files.DecryptionKey))
	if err != nil {
		return nil, err
	}

	slot := filesSlot(&files)
	first := Object{slot, StreamIndex, 0}
	data, err := storage.Get(ctx, first)
	if err != nil {
		return nil, err
	}
	if sha256Hex(data) != files.IndexSHA256 {
		return nil, ErrWrongFiles
	}

	if objectURL, err := reservation.ObjectURL(first); err != nil || objectURL == files.IndexPath {
		return &files, err
	}

	lines, _, err := first.Open(key, data)
	if err != nil {
		return nil, err
	}

	var index []byte
	for number, line := range slices.Collect(strings.Lines(string(lines))) {
		objectURL, err := reservation.ObjectURL(Object{slot, StreamFiles, number})
		if err != nil {
			return nil, err
		}
		mac, _, _ := strings.Cut(line, " ")
		index = fmt.Appendf(index, "%s %s\n", mac, objectURL)
	}

	return uploadNewIndex(ctx, reservation, route, files, key, index)
}

// uploadNewIndex uploads a further index of an archive, and returns the description with it.
func uploadNewIndex(ctx context.Context, reservation Reservation, route Route, files wire.OrderFiles, key *AgeKey, index []byte) (*wire.OrderFiles, error) {
	data, err := Object{filesSlot(&files), StreamIndex, 0}.Seal([]string{key.PublicKey()}, index, true)
	if err != nil {
		return nil, err
	}

	files.IndexSHA256 = sha256Hex(data)
	object := Object{RandomSlot(), StreamIndex, 0} // an object never changes, so each index needs a slot of its own
	if files.IndexPath, err = reservation.ObjectURL(object); err != nil {
		return nil, err
	}

	grant, err := reservation.Grant(object.Slot, StreamIndex)
	if err != nil {
		return nil, err
	}

	writer := newSharedWriter(reservation, &grant, route)
	defer writer.Close()
	return &files, retryUntilStalled(ctx, userStallTimeout, func() error { return writer.Put(ctx, object, data) })
}
