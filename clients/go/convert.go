package qiang

// Converts between the structs of this package and those of v2, which have the same fields and more.

import (
	"encoding/json"
	"iter"
	"reflect"
	"sync"

	v2 "qiang/v2"
)

func convert[T any](source any) (target T) {
	overwrite(&target, source)
	return target
}

// overwrite sets the fields that both values have, at any depth. target is a pointer.
func overwrite(target, source any) { assign(reflect.ValueOf(target).Elem(), reflect.ValueOf(source)) }

func assign(target, source reflect.Value) {
	switch {
	case target.Type() == source.Type():
		target.Set(source)
	case source.Kind() == reflect.Struct:
		for _, field := range sharedFields(target.Type(), source.Type()) {
			assign(target.Field(field.target), source.Field(field.source))
		}
	case source.IsNil():
		target.SetZero()
	case source.Kind() == reflect.Pointer:
		if target.IsNil() {
			target.Set(reflect.New(target.Type().Elem()))
		}
		assign(target.Elem(), source.Elem())
	default:
		target.Set(reflect.MakeSlice(target.Type(), source.Len(), source.Len()))
		for i := range source.Len() {
			assign(target.Index(i), source.Index(i))
		}
	}
}

// fieldPair has the indexes of one field in two structs.
type fieldPair struct{ target, source int }

// fieldPairs caches sharedFields by its arguments.
var fieldPairs sync.Map

func sharedFields(target, source reflect.Type) (pairs []fieldPair) {
	key := [2]reflect.Type{target, source}
	if cached, ok := fieldPairs.Load(key); ok {
		return cached.([]fieldPair)
	}
	for i := range target.NumField() {
		if field, ok := source.FieldByName(target.Field(i).Name); ok && len(field.Index) == 1 {
			pairs = append(pairs, fieldPair{i, field.Index[0]})
		}
	}
	fieldPairs.Store(key, pairs)
	return pairs
}

// convertGrab and convertGrabResult avoid reflection, because grabs are the hot path.
func convertGrab(grab Grab) v2.Grab {
	items := make([]v2.Units, len(grab.Items))
	for i, item := range grab.Items {
		items[i] = v2.Units{PromotionID: item.PromotionID, Quantity: item.Quantity}
	}
	return v2.Grab{OrderID: grab.OrderID, Pin: grab.Pin, IP: grab.IP, Channel: grab.Channel, Items: items, Keys: grab.Keys}
}

func convertGrabResult(source v2.GrabResult) GrabResult {
	if !source.Granted {
		return convert[GrabResult](source)
	}
	items := make([]GrantedItem, len(source.Items))
	for i, item := range source.Items {
		items[i] = GrantedItem{Item{item.PromotionID, item.Quantity, item.PriceCents, item.Currency, nil}, item.Remaining}
		if item.Added != nil {
			items[i].Added = convert[[]AddedUnits](item.Added)
		}
	}
	return GrabResult{Granted: true, OrderID: source.OrderID, Replayed: source.Replayed, PayBy: source.PayBy, Items: items}
}

func convertError(err error) error {
	if rejected, ok := err.(*v2.APIError); ok {
		return convert[*APIError](rejected)
	}
	return err
}

// result converts what a method of v2 returns.
func result[T any](value any, err error) (T, error) { return convert[T](value), convertError(err) }

// results converts what an iterator of v2 yields.
func results[T, Source any](values iter.Seq2[Source, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		values(func(value Source, err error) bool { return yield(result[T](value, err)) })
	}
}

// unmarshalAs decodes data by the rules of the type Source of v2.
func unmarshalAs[Source any](data []byte, target any) error {
	var source Source
	if err := json.Unmarshal(data, &source); err != nil {
		return err
	}
	overwrite(target, source)
	return nil
}
