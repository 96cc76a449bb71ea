//go:build !onmachine

package planeclient

import jsonv1 "github.com/go-json-experiment/json/v1"

// unmarshalRow follows the rules of encoding/json, but takes half the time.
func unmarshalRow(text []byte, v any) error { return jsonv1.Unmarshal(text, v) }
