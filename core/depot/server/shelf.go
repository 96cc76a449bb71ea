package server

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// shelfPageSize is the number of names in one answer. With the longest names, it is still below the depot.MaxObjectBytes
// that clients read.
const shelfPageSize = 12_000

// shelfPath returns the objectMeta.Path of the object that a request names.
func shelfPath(r *http.Request) (string, error) {
	id, name := r.PathValue("id"), r.PathValue("name")
	if !isDigest(id) || depot.CheckShelfName(name) != nil {
		return "", refusal{http.StatusBadRequest, "the name is not valid"}
	}
	return id + "/" + name, nil
}

func (s *Server) listShelf(w http.ResponseWriter, r *http.Request) error {
	if err := s.authorizeShelfRead(r); err != nil {
		return err
	}

	shelf := r.PathValue("id") + "/"
	query := r.URL.Query()
	labels, more := s.shelves.list(shelf+query.Get("prefix"), shelf+query.Get("after"), shelfPageSize, s.now())
	page := depot.ShelfPage{More: more}
	for _, l := range labels {
		page.Items = append(page.Items, depot.ShelfItem{Name: strings.TrimPrefix(l.Path, shelf), Size: l.Size, StoredAt: l.StoredAt})
	}

	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(page)
}

func (s *Server) getFromShelf(w http.ResponseWriter, r *http.Request) error {
	path, err := shelfPath(r)
	if err != nil {
		return err
	}

	if err := s.authorizeShelfRead(r); err != nil {
		return err
	}

	file, content, err := s.shelves.open(path, s.now())
	if errors.Is(err, fs.ErrNotExist) {
		return errNoObject
	}
	if err != nil {
		return err
	}
	defer file.Close()

	s.serveObject(w, r, content)
	return nil
}

// authorizeShelfWrite returns the key on whose behalf a request writes to a shelf, and whether that key has all rights there.
func (s *Server) authorizeShelfWrite(r *http.Request) (fingerprint string, full bool, err error) {
	id := r.PathValue("id")
	terms, err := s.authorizeReservationToken(r, depot.ShelfTokenScope(id))
	if err == nil {
		err = s.checkRestoreAccess(terms.SignerFingerprint)
	}
	if err != nil {
		return "", false, err
	}

	lists, err := s.readMemberLists()
	if err != nil {
		return "", false, err
	}

	keys, err := s.signersFileKeys(lists)
	if err != nil {
		return "", false, err
	}

	for _, list := range lists {
		if update, err := teamlist.ParseUpdate(list.ChainUpdateText); err == nil && depot.ShelfID(string(update.FirstListDigest)) == id {
			keys = append(keys, list.Signers...)
		}
	}

	keys = slices.DeleteFunc(keys, s.isKeyExpired)
	if _, found := signerfile.Find(keys, terms.SignerFingerprint); !found {
		return "", false, refusal{http.StatusForbidden, "your SSH key is not in the depot's signers file or its copy of the team's member list"}
	}
	if r.Method != http.MethodDelete && !mayPutOnShelf(keys, terms.SignerFingerprint, r.PathValue("name")) {
		return "", false, refusal{http.StatusForbidden, "a limited key can store only batch records and the releases that its --allow-release permits"}
	}

	_, full = signerfile.Find(signerfile.OfKind(keys, wire.SignerFull), terms.SignerFingerprint)
	return terms.SignerFingerprint, full, nil
}

// authorizeShelfUpload returns the destination of a request for depot.PathShelfUploads.
func (s *Server) authorizeShelfUpload(r *http.Request) (uploadDestination, error) {
	path, err := shelfPath(r)
	if err != nil {
		return uploadDestination{}, err
	}

	l := objectMeta{Path: path}
	if l.Signer, _, err = s.authorizeShelfWrite(r); err != nil {
		return uploadDestination{}, err
	}

	if until := r.URL.Query().Get("until"); until != "" {
		seconds, err := strconv.ParseUint(until, 10, 36)
		if err != nil {
			return uploadDestination{}, refusal{http.StatusBadRequest, "the object's expiry time is not valid"}
		}
		l.Until = time.Unix(int64(seconds), 0).UTC()
	}

	return uploadDestination{
		uploadKey: fmt.Sprintf("shelf-%x", sha256.Sum256([]byte(path+" "+l.Signer))), // no key continues the upload of another
		openExisting: func() (io.Closer, error) {
			file, _, err := s.shelves.open(path, s.now())
			return file, err
		},
		store: func(body io.Reader, size int64) error {
			if err := s.checkListDigest(r); err != nil {
				return err
			}
			l.Size = size
			l.StoredAt = s.now().UTC()
			limits := s.slotStore.shelfQuotas(r.PathValue("name"), size)
			return s.putWithinKeyQuota(l.Signer, size, limits.limitedKey, func(bool) error { return s.shelves.putWithinQuota(limits.wholeDepot, l, body) })
		},
	}, nil
}

func (s *Server) deleteFromShelf(_ http.ResponseWriter, r *http.Request) error {
	path, err := shelfPath(r)
	if err != nil {
		return err
	}
	signer, full, err := s.authorizeShelfWrite(r)
	if err != nil {
		return err
	}
	return s.deleteAsSigner(signer, full, path)
}

// deleteAsSigner removes objects for a result of authorizeShelfWrite.
func (s *Server) deleteAsSigner(signer string, full bool, paths ...string) error {
	err := s.shelves.removeAll(paths, func(l objectMeta) bool { return full || l.Signer == signer })
	if errors.Is(err, errNotOwnObject) {
		return refusal{http.StatusForbidden, err.Error()}
	}
	return err
}
