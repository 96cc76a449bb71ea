package depot

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"
)

// PathFetched is like PathRooms (POST), but works when the depot is full. Followed by a slash and a slot's name, it
// deletes that slot's stream StreamFetched (DELETE, with the token for the slot's DeleteTokenScope), and returns the freed bytes.
// The same request to PathOutputs also deletes the slot's output.
const PathFetched = "/v1/fetched"

// StatusFreed is the response to reading or writing results that a user has freed. Machines do not retry after it.
const StatusFreed = http.StatusGone

// removeTimeout allows for deleting MaxStoredArchiveBytes bytes from a slow disk.
const removeTimeout = time.Minute

// FetchedFilesRemover deletes fetched files and output from the built-in depot. It is safe for concurrent use.
type FetchedFilesRemover struct {
	client      *Client
	reservation SignedReservation
}

// NewFetchedFilesRemover asks for the right to delete fetched files until need.Until. It needs one signature.
func (b BuiltIn) NewFetchedFilesRemover(ctx context.Context, need ReserveOptions) (FetchedFilesRemover, error) {
	need.SlotLimitBytes = 1 // too little for any object
	reservation, err := b.requestReservation(ctx, PathFetched, need)
	return FetchedFilesRemover{b.Client, reservation}, err
}

// Remove deletes a slot's fetched files, and keeps its output. It is safe to repeat.
func (r FetchedFilesRemover) Remove(ctx context.Context, slot Slot) (freedBytes int64, err error) {
	return r.remove(ctx, PathFetched+"/", slot)
}

// RemoveWithOutput deletes a slot's fetched files and its output. It is safe to repeat.
func (r FetchedFilesRemover) RemoveWithOutput(ctx context.Context, slot Slot) (freedBytes int64, err error) {
	return r.remove(ctx, PathOutputs, slot)
}

func (r FetchedFilesRemover) remove(ctx context.Context, pathPrefix string, slot Slot) (freedBytes int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()

	header := http.Header{"Authorization": {"Bearer " + r.reservation.tokenForScope(DeleteTokenScope(slot.name)).Reveal()}}
	text, err := r.client.do(ctx, request{method: http.MethodDelete, path: pathPrefix + slot.name,
		header: header, maxResponseBytes: maxShortResponseBytes})
	if err != nil {
		return 0, err
	}

	freedBytes, err = strconv.ParseInt(string(text), 10, 64)
	if err != nil || freedBytes < 0 {
		return 0, errors.New("the depot did not confirm that it freed the files")
	}
	return freedBytes, nil
}
