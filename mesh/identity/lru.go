package identity

import "container/list"

// An lruCache is a fixed-size LRU cache. The caller must synchronise access.
type lruCache[K comparable, V any] struct {
	max   int
	items map[K]*list.Element
	order *list.List // most recently used first
}

type item[K comparable, V any] struct {
	key K
	val V
}

func newLRUCache[K comparable, V any](max int) lruCache[K, V] {
	return lruCache[K, V]{max: max, items: map[K]*list.Element{}, order: list.New()}
}

func (c *lruCache[K, V]) get(k K) (v V, ok bool) {
	e, ok := c.items[k]
	if !ok {
		return v, false
	}
	c.order.MoveToFront(e)
	return e.Value.(item[K, V]).val, true
}

func (c *lruCache[K, V]) put(k K, v V) {
	if e, ok := c.items[k]; ok {
		e.Value = item[K, V]{k, v}
		c.order.MoveToFront(e)
		return
	}
	if c.order.Len() == c.max {
		old := c.order.Back()
		c.order.Remove(old)
		delete(c.items, old.Value.(item[K, V]).key)
	}
	c.items[k] = c.order.PushFront(item[K, V]{k, v})
}
