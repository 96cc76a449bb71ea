package wire

import (
	"encoding/json"
	"unicode/utf8"
)

// Exact is a value, such as a command argument, that can contain arbitrary bytes. In JSON, it is a string, or
// {"b64": "…"} if it is not valid UTF-8.
type Exact string

type exactBytes struct {
	B64 []byte `json:"b64"`
}

// MarshalJSON implements json.Marshaler.
func (e Exact) MarshalJSON() ([]byte, error) {
	if !utf8.ValidString(string(e)) {
		return json.Marshal(exactBytes{[]byte(e)})
	}
	return json.Marshal(string(e))
}

// UnmarshalJSON implements json.Unmarshaler.
func (e *Exact) UnmarshalJSON(b []byte) error {
	if len(b) > 0 && b[0] == '{' {
		var x exactBytes
		err := json.Unmarshal(b, &x)
		*e = Exact(x.B64)
		return err
	}
	return json.Unmarshal(b, (*string)(e))
}
