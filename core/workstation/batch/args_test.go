package batch

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// TestEveryFieldOfWorkReachesTheRecord fails for a new field until runFlagsOf or scriptsOf shows it to colleagues.
func TestEveryFieldOfWorkReachesTheRecord(t *testing.T) {
	notChosen := map[string]string{
		"InTurn":      "fleet sets it for every run",
		"FilesSHA256": "it follows from the files",
		"GuardFiles":  "it follows from the key",
	}

	recordOf := func(w orderspec.Work) wire.BatchRecord {
		return (&teamRecord{Work: w}).toBatchRecord()
	}
	usual := orderspec.Work{Argv: []wire.Exact{"true"}, Lifetime: orderspec.DefaultExpiry}
	for field := range reflect.TypeFor[orderspec.Work]().Fields() {
		work := usual
		setExample(t, reflect.ValueOf(&work).Elem().FieldByIndex(field.Index))
		if isShown := !reflect.DeepEqual(recordOf(work), recordOf(usual)); isShown != (notChosen[field.Name] == "") {
			t.Errorf("%s is in the record: %v; add it to runFlagsOf, or to notChosen", field.Name, isShown)
		}
	}

	usual.Phases = &wire.OrderPhases{}
	for field := range reflect.TypeFor[wire.OrderPhases]().Fields() {
		work := usual
		work.Phases = &wire.OrderPhases{}
		setExample(t, reflect.ValueOf(work.Phases).Elem().FieldByIndex(field.Index))
		if reflect.DeepEqual(recordOf(work), recordOf(usual)) {
			t.Errorf("Phases.%s is not in the record; add it to runFlagsOf", field.Name)
		}
	}
}

// setExample gives v, and all that it contains, a value other than zero.
func setExample(t *testing.T, v reflect.Value) {
	switch v.Interface().(type) {
	case time.Time:
		v.Set(reflect.ValueOf(time.Unix(1e9, 0)))
		return
	case orderspec.FileName:
		v.Set(reflect.ValueOf(orderspec.BaseName("x")))
		return
	}

	switch {
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString("x")
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		setExample(t, v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		setExample(t, v.Index(0))
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			setExample(t, field)
		}
	default:
		t.Fatalf("no example for %s", v.Type())
	}
}

// A field that selectorArgs forgets is recorded as --all.
func TestEveryFilterFieldIsRecorded(t *testing.T) {
	for i := range reflect.TypeFor[wire.MachineFilter]().NumField() {
		var filter wire.MachineFilter
		name := reflect.TypeOf(filter).Field(i).Name
		value := reflect.ValueOf(&filter).Elem().Field(i)

		want := "marker"
		switch value.Interface().(type) {
		case string:
			value.SetString(want)
		case *bool:
			value.Set(reflect.ValueOf(new(false)))
			want = "=false"
		default:
			t.Fatalf("teach this test and selectorArgs the type of MachineFilter.%s", name)
		}

		got := selectorArgs(&filter)
		if !strings.Contains(strings.Join(got, " "), want) {
			t.Errorf("MachineFilter.%s should appear in the record, but the words are %q", name, got)
		}

		if selectsAll := name == "ExceptNames"; slices.Contains(got, "--all") != selectsAll {
			t.Errorf("with only MachineFilter.%s, the words %q should contain --all: %v", name, got, selectsAll)
		}
	}
}
