# Set CFLAGS and LDFLAGS as needed.
PACKAGES = ticketing libpq

delivery-note: delivery-note.c turn.c turn.h
	$(CC) $(CFLAGS) $$(pkg-config --cflags $(PACKAGES)) -o $@ delivery-note.c turn.c $(LDFLAGS) $$(pkg-config --libs $(PACKAGES))
