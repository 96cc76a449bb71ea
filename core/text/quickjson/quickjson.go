// Package quickjson decodes the rows of long lists several times as fast as encoding/json.
//
// The result is always identical to that of encoding/json. The fast path accepts only what json.Marshal writes
// for the same type: no white space, and known fields in declaration order, each at most once. On any other
// input, Decode starts over with json.Unmarshal, so encoding/json handles all errors and unusual cases.
// FuzzDecode compares the two decoders.
//
// The package is generic: it must not depend on fleet's document types.
package quickjson

import (
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Decode sets *v to its zero value, and then does what json.Unmarshal does. The decoded strings may all point
// into one copy of `data`. Clone any long-lived string, or it will keep that whole copy in memory.
func Decode[T any](data []byte, v *T) error {
	if DecodeFastOnly(data, v) {
		return nil
	}
	*v = *new(T)
	return json.Unmarshal(data, v)
}

// DecodeFastOnly is Decode without the fallback to encoding/json. If it returns false, *v is undefined. Tests use it to
// check that a type takes the fast path.
func DecodeFastOnly[T any](data []byte, v *T) bool {
	t := reflect.TypeFor[T]()
	d, ok := decoders.Load(t)
	if !ok {
		d, _ = decoders.LoadOrStore(t, compileDecoder(t, nil))
	}
	*v = *new(T)
	in := &input{data: data, text: string(data)}
	return d.(decoder)(in, reflect.ValueOf(v).Elem()) && in.pos == len(data)
}

var decoders sync.Map // reflect.Type → decoder

// decoder reads one JSON value into v, which must hold its zero value. If it returns false, encoding/json
// decodes the whole document instead.
type decoder func(in *input, v reflect.Value) bool

func decodeUnsupported(*input, reflect.Value) bool { return false }

func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// compileDecoder returns a decoder for t. `outer` lists the enclosing types, to detect recursion.
func compileDecoder(t reflect.Type, outer []reflect.Type) decoder {
	switch {
	case slices.Contains(outer, t), t == reflect.TypeFor[json.Number]():
		return decodeUnsupported
	case implements[json.Unmarshaler](t):
		return func(in *input, v reflect.Value) bool {
			start := in.pos
			_, ok := in.readString()
			return ok && v.Addr().Interface().(json.Unmarshaler).UnmarshalJSON(in.data[start:in.pos]) == nil
		}
	case implements[encoding.TextUnmarshaler](t):
		return func(in *input, v reflect.Value) bool {
			s, ok := in.readString()
			return ok && v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(s)) == nil
		}
	case t == reflect.TypeFor[map[string]string]():
		return orNull(decodeStringMap)
	}

	outer = append(outer, t)
	switch t.Kind() {
	case reflect.Struct:
		return objectDecoder(t, outer)
	case reflect.Slice:
		return orNull(arrayDecoder(compileDecoder(t.Elem(), outer)))
	case reflect.Pointer:
		elem := compileDecoder(t.Elem(), outer)
		return orNull(func(in *input, v reflect.Value) bool {
			v.Set(reflect.New(t.Elem()))
			return elem(in, v.Elem())
		})
	}

	return decodeScalar
}

func decodeScalar(in *input, v reflect.Value) bool {
	switch {
	case v.Kind() == reflect.String:
		s, ok := in.readString()
		v.SetString(s)
		return ok
	case v.Kind() == reflect.Bool:
		v.SetBool(in.consume("true"))
		return v.Bool() || in.consume("false")
	case v.CanInt():
		n, err := strconv.ParseInt(in.readNumber(), 10, v.Type().Bits())
		v.SetInt(n)
		return err == nil
	case v.CanUint():
		n, err := strconv.ParseUint(in.readNumber(), 10, v.Type().Bits())
		v.SetUint(n)
		return err == nil
	case v.CanFloat():
		n, err := strconv.ParseFloat(in.readNumber(), v.Type().Bits())
		v.SetFloat(n)
		return err == nil
	}

	return false
}

func orNull(d decoder) decoder {
	return func(in *input, v reflect.Value) bool { return in.consume("null") || d(in, v) }
}

func decodeStringMap(in *input, v reflect.Value) bool {
	m := map[string]string{}
	v.Set(reflect.ValueOf(m))
	return in.parseElements('{', '}', func() bool {
		key, ok := in.readString()
		if ok = ok && in.consumeByte(':'); ok {
			m[key], ok = in.readString()
		}
		return ok
	})
}

func arrayDecoder(elem decoder) decoder {
	return func(in *input, v reflect.Value) bool {
		if in.consume("[]") {
			v.Set(reflect.MakeSlice(v.Type(), 0, 0))
			return true
		}
		return in.parseElements('[', ']', func() bool {
			n := v.Len()
			v.Grow(1)
			v.SetLen(n + 1)
			return elem(in, v.Index(n))
		})
	}
}

type field struct {
	quotedKey string // the JSON name, including the quotes and the colon
	index     []int
	decode    decoder
}

// objectDecoder returns a decoder for a struct. Every field must have a unique JSON name that consists of lower-case
// letters, digits and underscores. Other structs are left to encoding/json, whose naming rules are complex.
func objectDecoder(t reflect.Type, outer []reflect.Type) decoder {
	fields, ok := appendFields(nil, t, nil, outer)
	if !ok {
		return decodeUnsupported
	}

	return func(in *input, v reflect.Value) bool {
		next := 0
		return in.parseElements('{', '}', func() bool {
			for next < len(fields) {
				f := &fields[next]
				if next++; in.consume(f.quotedKey) {
					return f.decode(in, v.FieldByIndex(f.index))
				}
			}
			return false
		})
	}
}

func appendFields(fields []field, t reflect.Type, path []int, outer []reflect.Type) (_ []field, ok bool) {
	for i := range t.NumField() {
		f, index := t.Field(i), append(slices.Clone(path), i)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		key := `"` + name + `":`
		switch {
		case f.Anonymous && name == "" && f.Type.Kind() == reflect.Struct:
			if fields, ok = appendFields(fields, f.Type, index, outer); !ok {
				return nil, false
			}
		case !f.IsExported(), name == "", strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789_") != "", strings.Contains(options, "string"),
			slices.ContainsFunc(fields, func(other field) bool { return other.quotedKey == key }):
			return nil, false
		default:
			fields = append(fields, field{key, index, compileDecoder(f.Type, outer)})
		}
	}

	return fields, true
}
