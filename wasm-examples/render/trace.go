package main

const (
	maxBounces = 8
	nearest    = 1e-3 // A closer hit is the surface that the ray has just left.
	horizon    = 1e4
)

// pixel returns the sum of n samples of one pixel. Each has its own random numbers, so the picture does not depend on
// the device or on the order of the items.
//
//idlemesh:kernel
func pixel(x, y, first, n uint32, view camera, spheres []sphere) (sum vector) {
	for sample := range n {
		random := generator(hash(hash(y<<16|x) + first + sample))
		right, down := view.right.scaled(float32(x)+random.uniform()), view.down.scaled(float32(y)+random.uniform())
		sum = sum.plus(trace(ray{view.eye, view.corner.plus(right).plus(down).unit()}, spheres, &random))
	}
	return sum
}

type ray struct{ origin, direction vector }

// trace follows a ray until it reaches a lamp or the sky, and returns the light that comes back along it.
func trace(r ray, spheres []sphere, random *generator) vector {
	filter := vector{1, 1, 1}
	for range maxBounces {
		distance, index := r.firstHit(spheres)
		if distance >= horizon {
			return filter.times(sky(r.direction))
		}
		r.origin = r.origin.plus(r.direction.scaled(distance))
		normal, colour, surface := vector{y: 1}, tile(r.origin), matte
		if index >= 0 {
			s := &spheres[index]
			normal, colour, surface = r.origin.minus(s.centre).unit(), s.colour, s.material
		}
		filter = filter.times(colour)
		switch surface {
		case lamp:
			return filter
		case matte:
			r.direction = normal.plus(random.direction().scaled(0.999)).unit()
		case metal:
			r.direction = mirror(r.direction, normal)
		case glass:
			r.direction = refract(r.direction, normal, random.uniform())
		}
	}
	return vector{}
}

// firstHit returns the distance to the nearest surface, and the index of its sphere or -1 for the floor.
func (r ray) firstHit(spheres []sphere) (distance float32, index int) {
	distance, index = horizon, -1
	if r.direction.y < 0 {
		distance = -r.origin.y / r.direction.y
	}
	for i, s := range spheres {
		toCentre := s.centre.minus(r.origin)
		along := toCentre.dot(r.direction)
		discriminant := along*along - toCentre.dot(toCentre) + s.radius*s.radius
		if discriminant < 0 {
			continue
		}
		halfChord := sqrt(discriminant)
		hit := along - halfChord
		if hit < nearest {
			hit = along + halfChord
		}
		if hit >= nearest && hit < distance {
			distance, index = hit, i
		}
	}
	return distance, index
}

func sky(direction vector) vector {
	low, high := vector{1, 0.9, 0.8}, vector{0.4, 0.6, 1}
	return low.plus(high.minus(low).scaled(sqrt(max(direction.y, 0))))
}

// tile returns the colour of the chequered floor.
func tile(point vector) vector {
	if (int32(floor(point.x))+int32(floor(point.z)))&1 == 0 {
		return vector{0.8, 0.8, 0.8}
	}
	return vector{0.25, 0.27, 0.3}
}

func mirror(direction, normal vector) vector {
	return direction.minus(normal.scaled(2 * direction.dot(normal)))
}

// refract applies Snell's law, or reflects with the probability of Schlick's approximation.
func refract(direction, normal vector, chance float32) vector {
	const refractiveIndex, headOn = 1.5, 0.04
	ratio, cos := float32(1/refractiveIndex), -direction.dot(normal)
	if cos < 0 {
		ratio, cos, normal = refractiveIndex, -cos, normal.scaled(-1)
	}
	squaredCos, c := 1-ratio*ratio*(1-cos*cos), 1-cos
	if squaredCos < 0 || chance < headOn+(1-headOn)*c*c*c*c*c {
		return mirror(direction, normal)
	}
	return direction.scaled(ratio).plus(normal.scaled(ratio*cos - sqrt(squaredCos)))
}

// hash is one step of the generator PCG-RXS-M-XS.
func hash(x uint32) uint32 {
	x = x*747796405 + 2891336453
	x = (x>>(x>>28+4) ^ x) * 277803737
	return x>>22 ^ x
}

// A generator makes random numbers by hashing a Weyl sequence.
type generator uint32

// uniform returns a number from 0 up to 1.
func (g *generator) uniform() float32 {
	*g += 0x9e3779b9
	return float32(hash(uint32(*g))>>8) * 0x1p-24
}

// direction returns a point of the unit sphere, by Marsaglia's method.
func (g *generator) direction() vector {
	for {
		u, v := 2*g.uniform()-1, 2*g.uniform()-1
		if s := u*u + v*v; s < 1 {
			scale := 2 * sqrt(1-s)
			return vector{u * scale, v * scale, 1 - 2*s}
		}
	}
}
