package clitest

import (
	"encoding/json"
	"net/http"

	"fleet.example/fleet/core/protocol/wire"
)

// AnswerJSON sends a document as a plane does.
func AnswerJSON(w http.ResponseWriter, doc any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
	json.NewEncoder(w).Encode(doc)
}
