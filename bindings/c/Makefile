# Installs the C library: make install PREFIX=/usr/local DESTDIR=
#
# Set LIBS to a directory of prebuilt libraries. Otherwise cargo builds them.

PREFIX = /usr/local
DESTDIR =
LIBDIR = $(PREFIX)/lib
INCLUDEDIR = $(PREFIX)/include
TARGET = $(shell cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')
LIBS =
VERSION := $(shell sed -n 's/^\#define TICKETING_VERSION "\(.*\)"/\1/p' include/ticketing.h)
ABI := $(shell sed -n 's/^\#define TICKETING_ABI_VERSION //p' include/ticketing.h)

BUILT = $(if $(LIBS),$(LIBS),$(TARGET)/release)
FILL = sed -e 's|@VERSION@|$(VERSION)|g' -e 's|@ABI@|$(ABI)|g' \
	-e 's|@LIBDIR@|$(abspath $(LIBDIR))|g' -e 's|@INCLUDEDIR@|$(abspath $(INCLUDEDIR))|g'

.PHONY: all install

all:
	$(if $(LIBS),,cargo build --release --package ticketing-c)

install: all
	install -d $(DESTDIR)$(LIBDIR)/pkgconfig $(DESTDIR)$(LIBDIR)/cmake/ticketing $(DESTDIR)$(INCLUDEDIR)
	install -m 644 include/ticketing.h $(DESTDIR)$(INCLUDEDIR)/ticketing.h
	install -m 755 $(BUILT)/libticketing_c.so $(DESTDIR)$(LIBDIR)/libticketing.so.$(ABI)
	ln -sf libticketing.so.$(ABI) $(DESTDIR)$(LIBDIR)/libticketing.so
	install -m 644 $(BUILT)/libticketing_c.a $(DESTDIR)$(LIBDIR)/libticketing.a
	$(FILL) package/ticketing.pc.in > $(DESTDIR)$(LIBDIR)/pkgconfig/ticketing.pc
	$(FILL) package/ticketing-static.pc.in > $(DESTDIR)$(LIBDIR)/pkgconfig/ticketing-static.pc
	$(FILL) package/ticketing-config.cmake.in > $(DESTDIR)$(LIBDIR)/cmake/ticketing/ticketing-config.cmake
	$(FILL) package/ticketing-config-version.cmake.in > $(DESTDIR)$(LIBDIR)/cmake/ticketing/ticketing-config-version.cmake
