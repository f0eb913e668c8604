"""Nodes of different releases must agree on stems."""

from node.search.index.languages import language_numbers, stemmer_of

# A language, then words, each with its recorded stem. Most are from Snowball's test vocabularies.
RECORDED = """
arabic عصائبهن عصايب فاطلياهما فاطلي
armenian քննարկելու քննարկ կոֆեինի կոֆե
basque deitutakoa dei gizakiak giza
catalan practicat practic regnes regn
czech hrobek hrobk křesťanů křesťan
danish hverandres hverandr absaloms absalom
dutch gevreesde vrees neergezet neerzet
dutch_porter belemmeren belemmer toéklonk toeklonk
earlymodernenglish loveth love speakest speak
english pedestal pedest seducer seduc
esperanto helgriza helgriz instruiĝo instruiĝ
estonian peetud peetu mõnede mõne
finnish hiihtoihin hiihto dosentin dosent
french adorable ador obstinait obstin
german flaschen flasch ausrüstung ausrust
greek οργανισμό οργαν τροφών τροφ
hindi बदमाशों बदमाश क्रस्नाया क्रस्न
hungarian kavicsot kavics kórokozók kórokozó
indonesian pengadil adil setujui setuju
irish mbáfadh báf thaidhbhse taidhbhse
italian sudiciume sudicium cavando cav
lithuanian klajoja klaj pietuose piet
nepali उचाइमा उचाइ लाग्नुपर्छ लाग्
norwegian drøftast drøft flyttingen flytting
persian اندیس\u200cهای اندیس تراژدی\u200cهای تراژدی
polish matłokę matłok ogromny ogromn
porter sleepy sleepi acuter acut
portuguese retumbante retumb sonhou sonh
romanian porțiunii porțiun sperii sper
russian увлеченный увлечен спрашиваю спрашива
serbian fiksnoj fiksn objavi objav
sesotho basebetsi sebets moruti rut
spanish reflejó reflej tatuajes tatuaj
swedish glittrade glittr gården gård
tamil யூக்ளிடால் யூக்ளி வெள்ளீய வெள்ளி
turkish gelecektir gelecek biribirine biribir
ukrainian книжками книжк працювали працюв
yiddish שװינדל שװינד אַרכיװן ארכיװ
"""


def test_every_language_has_the_recorded_stems() -> None:
    rows = [line.split() for line in RECORDED.strip().splitlines()]
    assert list(language_numbers()) == [language for language, *_ in rows]
    for language, *words in rows:
        stem = stemmer_of(language)
        assert [stem(word.encode()).decode() for word in words[::2]] == words[1::2], language
