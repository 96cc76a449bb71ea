// Package quickjson decodes the rows of long lists several times as fast as encoding/json.
//
// The result is always the result of encoding/json. This package reads only the form that
// json.Marshal writes for the same type: no white space, and known fields in their order, each at
// most once. At the first difference, it discards its work and calls json.Unmarshal. So all errors
// and all unusual cases come from encoding/json. FuzzDecode compares the two.
//
// The package must not know what the documents mean.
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

// Decode sets *v to its zero value, and then does what json.Unmarshal does. The strings in *v can
// share one copy of data. Clone a string that is kept much longer than the rest of *v.
func Decode[T any](data []byte, v *T) error {
	if Try(data, v) {
		return nil
	}
	*v = *new(T)
	return json.Unmarshal(data, v)
}

// Try is Decode without the fallback to encoding/json. If it returns false, *v is undefined. Tests
// use it to show that a type gets the quick decoder.
func Try[T any](data []byte, v *T) bool {
	t := reflect.TypeFor[T]()
	d, ok := decoders.Load(t)
	if !ok {
		d, _ = decoders.LoadOrStore(t, compile(t, nil))
	}
	*v = *new(T)
	in := &input{data: data, text: string(data)}
	return d.(decoder)(in, reflect.ValueOf(v).Elem()) && in.at == len(data)
}

var decoders sync.Map // reflect.Type → decoder

// decoder reads one value into v, which is zero. It returns false to leave the whole document to
// encoding/json.
type decoder func(in *input, v reflect.Value) bool

func unsupported(*input, reflect.Value) bool { return false }

func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// compile returns the decoder of a type. outer has the types that contain t.
func compile(t reflect.Type, outer []reflect.Type) decoder {
	switch {
	case slices.Contains(outer, t), t == reflect.TypeFor[json.Number]():
		return unsupported
	case implements[json.Unmarshaler](t):
		return func(in *input, v reflect.Value) bool {
			start := in.at
			_, ok := in.string()
			return ok && v.Addr().Interface().(json.Unmarshaler).UnmarshalJSON(in.data[start:in.at]) == nil
		}
	case implements[encoding.TextUnmarshaler](t):
		return func(in *input, v reflect.Value) bool {
			s, ok := in.string()
			return ok && v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(s)) == nil
		}
	case t == reflect.TypeFor[map[string]string]():
		return orNull(stringMap)
	}
	outer = append(outer, t)
	switch t.Kind() {
	case reflect.Struct:
		return object(t, outer)
	case reflect.Slice:
		return orNull(array(compile(t.Elem(), outer)))
	case reflect.Pointer:
		elem := compile(t.Elem(), outer)
		return orNull(func(in *input, v reflect.Value) bool {
			v.Set(reflect.New(t.Elem()))
			return elem(in, v.Elem())
		})
	}
	return scalar
}

func scalar(in *input, v reflect.Value) bool {
	switch {
	case v.Kind() == reflect.String:
		s, ok := in.string()
		v.SetString(s)
		return ok
	case v.Kind() == reflect.Bool:
		v.SetBool(in.take("true"))
		return v.Bool() || in.take("false")
	case v.CanInt():
		n, err := strconv.ParseInt(in.number(), 10, v.Type().Bits())
		v.SetInt(n)
		return err == nil
	case v.CanUint():
		n, err := strconv.ParseUint(in.number(), 10, v.Type().Bits())
		v.SetUint(n)
		return err == nil
	case v.CanFloat():
		n, err := strconv.ParseFloat(in.number(), v.Type().Bits())
		v.SetFloat(n)
		return err == nil
	}
	return false
}

func orNull(d decoder) decoder {
	return func(in *input, v reflect.Value) bool { return in.take("null") || d(in, v) }
}

func stringMap(in *input, v reflect.Value) bool {
	m := map[string]string{}
	v.Set(reflect.ValueOf(m))
	return in.list('{', '}', func() bool {
		key, ok := in.string()
		if ok = ok && in.takeByte(':'); ok {
			m[key], ok = in.string()
		}
		return ok
	})
}

func array(elem decoder) decoder {
	return func(in *input, v reflect.Value) bool {
		if in.take("[]") {
			v.Set(reflect.MakeSlice(v.Type(), 0, 0))
			return true
		}
		return in.list('[', ']', func() bool {
			n := v.Len()
			v.Grow(1)
			v.SetLen(n + 1)
			return elem(in, v.Index(n))
		})
	}
}

type field struct {
	key    string // with the quotes and the colon
	index  []int
	decode decoder
}

// object returns the decoder of a struct. Each field needs a tag with a unique name of lower-case
// letters, digits and underscores, so that the rules of encoding/json for other names do not matter.
func object(t reflect.Type, outer []reflect.Type) decoder {
	fields, ok := appendFields(nil, t, nil, outer)
	if !ok {
		return unsupported
	}
	return func(in *input, v reflect.Value) bool {
		next := 0
		return in.list('{', '}', func() bool {
			for next < len(fields) {
				f := &fields[next]
				if next++; in.take(f.key) {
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
			slices.ContainsFunc(fields, func(other field) bool { return other.key == key }):
			return nil, false
		default:
			fields = append(fields, field{key, index, compile(f.Type, outer)})
		}
	}
	return fields, true
}
