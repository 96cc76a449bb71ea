package depot

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// The HTTP paths of the built-in depot's shelves. A request that writes has the bearer token for ShelfTokenScope.
const (
	// PathShelves, followed by a ShelfID, lists the names that begin with the parameter "prefix" and follow the parameter
	// "after" (GET, answered with ShelfPage). Followed by ID/NAME, it returns the object (GET) or removes it (DELETE).
	PathShelves = "/v1/shelves/"
	// PathShelfUploads, followed by ID/NAME, works like PathUploads. HeaderUploadMAC has the object's SHA-256, and the
	// parameter "until" has its end in Unix time, if it has one. WithListDigest sets the parameter "list".
	PathShelfUploads = "/v1/shelf-uploads/"
)

// ShelfPage is a part of a listing.
type ShelfPage struct {
	Items []ShelfItem `json:"items"`
	More  bool        `json:"more,omitempty"`
}

// ShelfTokenScope returns what stands for the name of a slot in the token that writes to a shelf. No machine gets that token.
func ShelfTokenScope(id string) string { return "shelf " + id }

// Shelf implements Storage.
func (b BuiltIn) Shelf(team string) Shelf {
	return builtInShelf{client: b.Client, id: ShelfID(team), pass: b.Pass}
}

type builtInShelf struct {
	client     *Client
	id         string
	pass       *Pass
	listDigest string // see WithListDigest
}

// WithListDigest returns the shelf for objects that are sealed under the list with this digest. A depot that keeps the team's
// directory refuses them if it has another list.
func WithListDigest(shelf Shelf, list string) Shelf {
	builtIn, is := shelf.(builtInShelf)
	if !is {
		return shelf
	}
	builtIn.listDigest = list
	return builtIn
}

func (s builtInShelf) List(ctx context.Context, prefix string) (items []ShelfItem, err error) {
	query := url.Values{"prefix": {prefix}}
	for {
		text, err := s.pass.do(ctx, s.client, request{method: http.MethodGet, path: PathShelves + s.id + "?" + query.Encode(),
			maxResponseBytes: MaxObjectBytes})
		if err != nil {
			return nil, err
		}

		var page ShelfPage
		if json.Unmarshal(text, &page) != nil || (page.More && len(page.Items) == 0) {
			return nil, ErrBadListing
		}

		if items, err = AppendListingPage(items, page.Items, prefix); err != nil || !page.More {
			return items, err
		}
		query.Set("after", items[len(items)-1].Name)
	}
}

func (s builtInShelf) Get(ctx context.Context, name string) ([]byte, error) {
	if err := CheckShelfName(name); err != nil {
		return nil, err
	}

	var data []byte
	err := s.pass.withAuthHeader(ctx, s.client, func(header http.Header) (err error) {
		data, err = s.client.downloadWithHeader(ctx, PathShelves+s.id+"/"+name, header)
		return err
	})
	if errors.Is(err, ErrObjectNotFound) { // a depot without shelves answers with the same status
		if _, err := s.List(ctx, name); err != nil {
			return nil, err
		}
	}

	return data, err
}

func (s builtInShelf) ObjectURL(reservation Reservation, name string) (string, error) {
	builtIn, is := reservation.(*builtInReservation)
	if !is {
		return "", ErrForeignReservation
	}
	path := s.id + "/" + name
	query := url.Values{"token": {builtIn.signed.tokenForScope(ShelfObjectTokenScope(path)).Reveal()}}
	return PathShelves + path + "?" + query.Encode(), CheckShelfName(name)
}

func (s builtInShelf) writeToken(reservation Reservation) (string, error) {
	builtIn, is := reservation.(*builtInReservation)
	if !is {
		return "", ErrForeignReservation
	}
	return builtIn.signed.tokenForScope(ShelfTokenScope(s.id)).Reveal(), nil
}

func (s builtInShelf) Put(ctx context.Context, reservation Reservation, name string, data []byte, until time.Time) error {
	token, err := s.writeToken(reservation)
	if err = errors.Join(err, CheckShelfObject(name, data)); err != nil {
		return err
	}

	query := url.Values{"list": {s.listDigest}}
	if !until.IsZero() {
		query.Set("until", strconv.FormatInt(until.Unix(), 10))
	}

	path := PathShelfUploads + s.id + "/" + name + "?" + query.Encode()
	w := &SlotWriter{client: s.client, grant: &wire.DepotGrant{Token: token}}
	digest := sha256Hex(data)
	// Asking first what the depot has, and whether it accepts the rest, would take two more round trips.
	if w.putFromStart(ctx, path, digest, data, defaultIdleTimeout) == nil {
		return nil
	}

	return retryUntilStalled(ctx, userStallTimeout, func() error { return w.putResumable(ctx, path, digest, data) })
}

func (s builtInShelf) Delete(ctx context.Context, reservation Reservation, name string) error {
	token, err := s.writeToken(reservation)
	if err = errors.Join(err, CheckShelfName(name)); err != nil {
		return err
	}
	header := http.Header{"Authorization": {"Bearer " + token}}
	_, err = s.client.do(ctx, request{method: http.MethodDelete, path: PathShelves + s.id + "/" + name,
		header: header, maxResponseBytes: maxShortResponseBytes})
	return err
}
