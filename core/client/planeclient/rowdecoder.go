//go:build !onmachine

package planeclient

import jsonv1 "github.com/go-json-experiment/json/v1"

// This decoder follows the rules of encoding/json, but takes half the time.
type (
	jsonDecoder = jsonv1.Decoder
	jsonDelim   = jsonv1.Delim
)

var newJSONDecoder = jsonv1.NewDecoder
