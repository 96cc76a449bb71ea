package lookup

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

// lookupBatch lets all machine lookups of one command share a single request to the plane.
// It is stored in the context, because commands wrap this package's lookups in their own
// Find functions. Only one goroutine uses a batch.
//
// A batch is only an optimization and reports no errors. If a name or ID is not in the batch, FindAtPlane looks it
// up separately.
type lookupBatch struct {
	namesOrIDs    []string
	fetched       bool
	machineByWord map[string]wire.Machine
}

type batchKey struct{}

// WithBatchedLookups returns a context in which FindAtPlane looks up all these words with one request.
func WithBatchedLookups(ctx context.Context, words []string) context.Context {
	return context.WithValue(ctx, batchKey{}, &lookupBatch{namesOrIDs: words})
}

// findInBatchedLookups returns the machine with the name or ID in "word". The first call resolves all the command's
// arguments in one request. The lookup is lazy, so a command whose machines all have links never contacts the
// plane.
func findInBatchedLookups(ctx context.Context, p *planeclient.Client, word string, exact bool) (wire.Machine, bool) {
	b, _ := ctx.Value(batchKey{}).(*lookupBatch)
	if b == nil || len(b.namesOrIDs) < 2 {
		return wire.Machine{}, false
	}
	if !b.fetched {
		b.fetched = true
		b.machineByWord, _ = p.ResolveMachines(ctx, b.namesOrIDs)
	}
	m, ok := b.machineByWord[word]
	return m, ok && matchesMachine(word, m, exact)
}
