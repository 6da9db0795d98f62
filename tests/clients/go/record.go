// Writes the test data of the protobuf decoder. To renew it, after `cargo xtask test --full go::`:
//
//	target/clients/go/client record | gzip -9n >control-plane/src/api/tests/go_objects.jsonl.gz
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	extensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes/scheme"
)

// record prints two lines for each kind of a stable API version: one with a value in every field, and one in which
// every pointer, list and map holds a zero value.
func record() {
	check(extensions.AddToScheme(scheme.Scheme))
	var kinds []schema.GroupVersionKind
	for kind := range scheme.Scheme.AllKnownTypes() {
		_, isObject := must(scheme.Scheme.New(kind)).(meta.Object)
		isOptions := kind.Group == "" && kind.Kind == "DeleteOptions"
		if (isObject || isOptions) && (kind.Version == "v1" || kind.Version == "v2") {
			kinds = append(kinds, kind)
		}
	}
	slices.SortFunc(kinds, func(a, b schema.GroupVersionKind) int { return strings.Compare(a.String(), b.String()) })
	serializer := protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)
	for _, kind := range kinds {
		for _, isZero := range []bool{false, true} {
			object := must(scheme.Scheme.New(kind))
			(&filler{isZero: isZero}).fill(reflect.ValueOf(object).Elem())
			object.GetObjectKind().SetGroupVersionKind(kind)
			var body bytes.Buffer
			check(serializer.Encode(object, &body))
			line := map[string]any{"zero": isZero, "protobuf": body.Bytes(), "json": object}
			check(json.NewEncoder(os.Stdout).Encode(line))
		}
	}
}

type filler struct {
	isZero bool
	// Makes neighbouring values differ, so that swapped field numbers are noticed.
	count int
	// The number of enclosing JSON schemas.
	schemas int
}

func (f *filler) fill(value reflect.Value) {
	f.count++
	if f.special(value.Addr().Interface()) {
		return
	}
	switch value.Kind() {
	case reflect.Pointer:
		value.Set(reflect.New(value.Type().Elem()))
		f.fill(value.Elem())
	case reflect.Struct:
		f.fields(value)
	case reflect.Slice:
		value.Set(reflect.MakeSlice(value.Type(), 1, 1))
		f.fill(value.Index(0))
	case reflect.Map:
		entry := reflect.New(value.Type().Elem()).Elem()
		f.fill(entry)
		value.Set(reflect.MakeMap(value.Type()))
		value.SetMapIndex(reflect.ValueOf("key").Convert(value.Type().Key()), entry)
	default:
		if !f.isZero {
			f.scalar(value)
		}
	}
}

func (f *filler) fields(value reflect.Value) {
	for index := range value.NumField() {
		f.fill(value.Field(index))
	}
}

func (f *filler) scalar(value reflect.Value) {
	number := f.count%97 + 1
	switch value.Kind() {
	case reflect.String:
		value.SetString(fmt.Sprint("s", number))
	case reflect.Bool:
		value.SetBool(true)
	case reflect.Uint8:
		value.SetUint(uint64(number))
	case reflect.Float64:
		value.SetFloat(float64(number) / 2)
	case reflect.Int32:
		value.SetInt(int64(-number))
	default:
		value.SetInt(int64(number) << 33)
	}
}

// special fills the types that have their own JSON form. Those with two forms take them in turn.
func (f *filler) special(pointer any) bool {
	raw := fmt.Appendf(nil, `{"a":[%d,null]}`, f.count)
	isFirst := f.count%2 == 0
	switch value := pointer.(type) {
	case *meta.TypeMeta:
		// Only the envelope has it.
	case *meta.Time:
		value.Time = f.time().Truncate(time.Second)
	case *meta.MicroTime:
		value.Time = f.time()
	case *resource.Quantity:
		if !f.isZero {
			*value = resource.MustParse(fmt.Sprint(f.count%97+1, "Mi"))
		}
	case *intstr.IntOrString:
		if !f.isZero && isFirst {
			*value = intstr.FromString("http")
		} else if !f.isZero {
			*value = intstr.FromInt32(80)
		}
	case *meta.FieldsV1, *runtime.RawExtension, *extensions.JSON:
		check(json.Unmarshal(raw, value))
	case *extensions.JSONSchemaProps:
		if f.schemas < 2 {
			f.schemas++
			f.fields(reflect.ValueOf(value).Elem())
			f.schemas--
		}
	case *extensions.JSONSchemaPropsOrArray:
		f.either(isFirst, &value.Schema, &value.JSONSchemas)
	case *extensions.JSONSchemaPropsOrBool:
		f.either(isFirst, &value.Schema, &value.Allows)
	case *extensions.JSONSchemaPropsOrStringArray:
		f.either(isFirst, &value.Schema, &value.Property)
	default:
		return false
	}
	return true
}

func (f *filler) either(isFirst bool, first, second any) {
	if isFirst {
		f.fill(reflect.ValueOf(first).Elem())
	} else {
		f.fill(reflect.ValueOf(second).Elem())
	}
}

func (f *filler) time() time.Time {
	if f.isZero {
		return time.Time{}
	}
	return time.Unix(1_800_000_000+int64(f.count), 123_456_000)
}
