package clitest

import (
	"encoding/json"
	"net/http"
)

// AnswerJSON sends a document as a plane does.
func AnswerJSON(w http.ResponseWriter, doc any) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(doc)
}
