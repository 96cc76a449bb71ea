package server

import (
	"encoding/json"
	"net/http"

	"fleet.example/fleet/core/depot"
)

func (s *Server) getUsage(w http.ResponseWriter, _ *http.Request) error {
	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(s.store.usage())
}

func (s *Server) deleteSlot(_ http.ResponseWriter, r *http.Request) error {
	slot := r.PathValue("slot")
	if !objectName.MatchString(slot + "/" + depot.Files + ".0") {
		return refusal{http.StatusBadRequest, "the name of the slot is not valid"}
	}
	terms, err := s.authorize(r, depot.RemovalOf(slot))
	if err != nil {
		return err
	}
	// A slot ends with the room that has created it. The receipt of a room that ends earlier removes nothing.
	return s.store.removeExpired(slot, terms.Until)
}
