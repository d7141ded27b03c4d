/* conda-forge's PostgreSQL headers include <xlocale.h>, which glibc 2.26 removed. */
#if __has_include_next(<xlocale.h>)
#include_next <xlocale.h>
#else
#include <locale.h>
#endif
