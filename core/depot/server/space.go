package server

import (
	"encoding/json"
	"net/http"

	"fleet.example/fleet/core/depot"
)

func (s *Server) getUsage(w http.ResponseWriter, r *http.Request) error {
	usage := s.slotStore.usage()
	teams, err := s.verifiedTeams()
	if team := teams[r.URL.Query().Get("team")]; team != nil {
		usage.KeyShares, err = s.limitedKeyShares(team)
	}
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(usage)
}

func (s *Server) limitedKeyShares(team *verifiedTeam) (shares []depot.KeyQuotaUsage, _ error) {
	keys, err := s.authorizedKeys()
	for _, key := range team.Keys {
		if !key.HasAllowlist() || key.IsViewOnly() || !isLimited(keys, key.Fingerprint) {
			continue
		}
		shares = append(shares, s.slotStore.limitedKeyShare(key.Fingerprint, s.bytesUsedBy(key.Fingerprint)))
	}

	return shares, err
}

func (s *Server) deleteSlot(_ http.ResponseWriter, r *http.Request) error {
	slot := r.PathValue("slot")
	if !objectNamePattern.MatchString(slot + "/" + depot.StreamFiles + ".0") {
		return refusal{http.StatusBadRequest, "invalid slot name"}
	}
	terms, by, err := s.authorizeRemoval(r, depot.DeleteTokenScope(slot))
	if err != nil {
		return err
	}
	// A slot ends with the reservation that created it. The delete token of a reservation that ends earlier removes nothing.
	return s.slotStore.removeSlotIfExpiresBy(slot, terms.ExpiresAt, by)
}
