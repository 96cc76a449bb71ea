package planeclient

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"fleet.example/fleet/core/wire"
)

// Names returns the first sorted names of machines that start with prefix, at most wire.MaxPage.
// Every word is a valid name, so it is safe in a shell. With an older plane, the error has the code
// wire.CodeNotFound.
func (c *Client) Names(ctx context.Context, prefix string) (wire.Words, error) {
	return c.words(ctx, wire.PathNames, prefix, func(word string) bool { return wire.CheckName(word) == nil })
}

// Labels is like Names for labels. If prefix contains "=", the words have the form KEY=VALUE.
// Otherwise, they are keys.
func (c *Client) Labels(ctx context.Context, prefix string) (wire.Words, error) {
	return c.words(ctx, wire.PathLabels, prefix, func(word string) bool {
		key, value, _ := strings.Cut(word, "=")
		return wire.CheckName(key) == nil && wire.CheckLabelValue(value) == nil
	})
}

func (c *Client) words(ctx context.Context, path, prefix string, valid func(string) bool) (wire.Words, error) {
	w, err := ask[wire.Words](ctx, c, "GET", path+"?prefix="+url.QueryEscape(prefix), nil)
	w.Words = slices.DeleteFunc(w.Words, func(word string) bool { return !valid(word) })
	return w, err
}

// Resolve returns the machine for each word that is the ID, the name or a prefix of the name of
// exactly one machine. It sends one request for wire.MaxResolve words. With an older plane, the
// error has the code wire.CodeNotFound.
func (c *Client) Resolve(ctx context.Context, words []string) (map[string]wire.Machine, error) {
	ctx, cancel := context.WithTimeout(ctx, requestFor)
	defer cancel()
	found, memory := make(map[string]wire.Machine, len(words)), 0
	for part := range slices.Chunk(words, wire.MaxResolve) {
		resp, err := c.open(ctx, "POST", wire.PathResolve, wire.ResolveRequest{Words: part})
		if err != nil {
			return nil, err
		}
		err = readRows(ctx, c, resp, "found", new(wire.Resolved), func(r wire.ResolvedWord, size int) error {
			m := r.Machine
			if fits := m.ID == r.Word || !wire.IsMachineID(r.Word) && strings.HasPrefix(m.Name, r.Word); !fits || !complete(&m) {
				return c.incomplete()
			}
			found[r.Word] = m
			memory += memoryOf(&m, size)
			return kept(memory, "name fewer machines")
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// Overview returns what needs a person. With an older plane, the error has the code
// wire.CodeNotFound.
func (c *Client) Overview(ctx context.Context) (wire.Overview, error) {
	return ask[wire.Overview](ctx, c, "GET", wire.PathOverview, nil)
}
